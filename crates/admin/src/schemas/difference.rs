//! The lines in which two schemas differ.

/// Beyond this product of the lines between the first and the last change, all of those count as changed.
const CELLS_MAX: usize = 2 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Line<'a> {
    Same(&'a str),
    Removed(&'a str),
    Added(&'a str),
}

/// All lines of two [layouts](super::layout()). A comma at the end of a line is no change: the last field gets one when another follows.
pub fn difference<'a>(old: &'a str, new: &'a str) -> Vec<Line<'a>> {
    let (old, new): (Vec<_>, Vec<_>) = (old.lines().collect(), new.lines().collect());
    let head = old.iter().zip(&new).take_while(|(old, new)| is_same(old, new)).count();
    let ends = old[head..].iter().rev().zip(new[head..].iter().rev());
    let tail = ends.take_while(|(old, new)| is_same(old, new)).count();
    let mut lines: Vec<_> = new[..head].iter().copied().map(Line::Same).collect();
    lines.extend(changes(&old[head..old.len() - tail], &new[head..new.len() - tail]));
    lines.extend(new[new.len() - tail..].iter().copied().map(Line::Same));
    lines
}

fn is_same(old: &str, new: &str) -> bool {
    old.trim_end_matches(',') == new.trim_end_matches(',')
}

/// Keeps a longest common subsequence.
fn changes<'a>(old: &[&'a str], new: &[&'a str]) -> Vec<Line<'a>> {
    let (mut lines, mut row, mut column) = (Vec::new(), 0, 0);
    if old.len().saturating_mul(new.len()) <= CELLS_MAX {
        // How many lines `old[row..]` and `new[column..]` have in common.
        let mut common = vec![vec![0_u16; new.len() + 1]; old.len() + 1];
        for row in (0..old.len()).rev() {
            for column in (0..new.len()).rev() {
                common[row][column] = match is_same(old[row], new[column]) {
                    true => common[row + 1][column + 1] + 1,
                    false => common[row + 1][column].max(common[row][column + 1]),
                };
            }
        }
        while row < old.len() && column < new.len() {
            let line = match is_same(old[row], new[column]) {
                true => Line::Same(new[column]),
                false if common[row + 1][column] >= common[row][column + 1] => Line::Removed(old[row]),
                false => Line::Added(new[column]),
            };
            row += usize::from(!matches!(line, Line::Added(_)));
            column += usize::from(!matches!(line, Line::Removed(_)));
            lines.push(line);
        }
    }
    lines.extend(old[row..].iter().copied().map(Line::Removed));
    lines.extend(new[column..].iter().copied().map(Line::Added));
    lines
}

#[cfg(test)]
mod tests {
    use super::Line::{Added, Removed, Same};
    use super::*;

    #[test]
    fn only_what_has_changed_is_marked() {
        let expected = [Same("["), Removed("a,"), Added("x,"), Same("b,"), Added("c"), Same("]")];
        assert_eq!(difference("[\na,\nb\n]", "[\nx,\nb,\nc\n]"), expected);
        assert_eq!(difference("a\na", "a"), [Same("a"), Removed("a")]);
        assert_eq!(difference("", "a"), [Added("a")]);
    }

    #[test]
    fn long_texts_that_differ_throughout_are_replaced_whole() {
        let (old, new) = ("a\nb\n".repeat(1000), "b\nc\n".repeat(1000));
        let lines = difference(&old, &new);
        assert_eq!((lines.len(), lines[1999], lines[2000]), (4000, Removed("b"), Added("b")));
    }
}
