//! Draws the ratios to Kafka as bars on a logarithmic scale, so that half and double are equally long.

use crate::report::Compared;

const WIDTH: usize = 1060;
const ROW_HEIGHT: usize = 22;
const TOP: usize = 40;
const NAMES_END: f64 = 640.0;
/// The position of the ratio 1.
const MIDDLE: f64 = 835.0;
/// The length of the longest bar. Its figure needs room beside it.
const BAR_MAX: f64 = 150.0;
/// The chart has a background of its own, since the page's theme need not be the system's.
const STYLE: &str = "svg{font:13px sans-serif;fill:#1f2328}.back{fill:#fff}.win{fill:#2f81f7}.loss{fill:#db6d28}\
                     @media(prefers-color-scheme:dark){svg{fill:#e6edf3}.back{fill:#0d1117}}";

/// One bar for the median ratio of each row.
pub fn svg(rows: &[&Compared]) -> String {
    // A ratio of 0 has no logarithm.
    let doublings = |ratio: f64| ratio.max(0.005).log2();
    let widest = rows.iter().map(|row| doublings(row.ratio.median()).abs()).fold(1.0, f64::max);
    let height = TOP + rows.len() * ROW_HEIGHT + 10;
    let mut lines = vec![
        format!(r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" viewBox="0 0 {WIDTH} {height}">"#),
        format!("<style>{STYLE}</style>"),
        format!(r#"<rect class="back" width="{WIDTH}" height="{height}" rx="6"/>"#),
        text(MIDDLE - 10.0, 24, "end", "Kafka is better"),
        text(MIDDLE + 10.0, 24, "start", "Ottla is better"),
    ];
    for (index, row) in rows.iter().enumerate() {
        let (top, ratio) = (TOP + index * ROW_HEIGHT, row.ratio.median());
        lines.push(text(NAMES_END, top + 12, "end", &row.marked_name().replace('`', "")));
        let length = doublings(ratio).abs() / widest * BAR_MAX;
        let (class, left, figure_at, anchor) = if row.is_loss() {
            ("loss", MIDDLE - length, MIDDLE - length - 5.0, "end")
        } else {
            ("win", MIDDLE, MIDDLE + length + 5.0, "start")
        };
        lines.extend([
            format!(r#"<rect class="{class}" x="{left:.0}" y="{top}" width="{length:.0}" height="15"/>"#),
            text(figure_at, top + 12, anchor, &format!("{ratio:.2}")),
        ]);
    }
    lines.push(format!(r#"<rect x="{MIDDLE}" y="10" width="1" height="{}"/>"#, height - 20));
    lines.join("\n") + "\n</svg>\n"
}

fn text(x: f64, y: usize, anchor: &str, text: &str) -> String {
    let text = text.replace('&', "&amp;").replace('<', "&lt;");
    format!(r#"<text x="{x:.0}" y="{y}" text-anchor="{anchor}">{text}</text>"#)
}
