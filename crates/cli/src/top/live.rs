//! The live view. Each table is updated by itself, and keeps its last rows while the cluster does not answer.

use std::cell::RefCell;
use std::time::{Duration, Instant};

use anyhow::Result;
use futures_util::future::try_join_all;
use ottla_admin::activity::{NO_CLIENTS, Samples};
use ottla_admin::error::{is_unreachable, without_advice};
use ottla_admin::units::duration_text;
use ottla_client_sdk::{Admin, Error};
use ottla_protocol::text::printable;

use super::no_clients;
use super::screen::{Screen, Size};
use super::view::{Look, Selection, View};
use crate::output::{OutputWriter, cut};
use crate::platform;

/// How soon a new size of the terminal and new rows are drawn.
const DRAW_INTERVAL: Duration = Duration::from_millis(200);
/// After this time without an answer, a table says so.
const LATE_AFTER: Duration = Duration::from_secs(4);
/// The most sentences under a table.
const REMARKS_MAX: usize = 4;
const FOOTER: &str = "Press q or Ctrl-C to quit";

struct Section {
    view: View,
    /// The last answer and its time. The clients of Kafka have no rows.
    last: Option<(Instant, Option<Look>)>,
    /// Since when the next answer is awaited.
    asked: Option<Instant>,
    failure: Option<String>,
}

/// Runs until the user ends it.
pub async fn run(
    admin: &Admin,
    views: &[View],
    selection: &Selection,
    interval: Duration,
    out: &OutputWriter,
) -> Result<()> {
    let section = |view: &View| RefCell::new(Section { view: *view, last: None, asked: None, failure: None });
    let sections: Vec<_> = views.iter().map(section).collect();
    let stop = platform::stop_signal()?;
    let mut screen = Screen::enter()?;
    let quit = screen.quit();
    let updates =
        sections.iter().map(|section| update(admin, section, selection, interval, views.len() == 1));
    // None of them has anything to finish.
    tokio::select! {
        () = stop => Ok(()),
        () = quit => Ok(()),
        failed = try_join_all(updates) => failed.map(drop),
        failed = redraw(&mut screen, &sections, selection.limit, out) => failed,
    }
}

/// Only ends with an error of the first look that will not pass.
async fn update(
    admin: &Admin,
    section: &RefCell<Section>,
    selection: &Selection,
    interval: Duration,
    is_alone: bool,
) -> Result<()> {
    let (view, mut samples) = (section.borrow().view, Samples::default());
    loop {
        section.borrow_mut().asked.get_or_insert_with(Instant::now);
        match view.look(admin, selection, &mut samples).await {
            Ok(None) if is_alone => return Err(no_clients()),
            Ok(look) => {
                section.replace(Section {
                    view,
                    last: Some((Instant::now(), look)),
                    asked: None,
                    failure: None,
                });
            }
            Err(error) => {
                let cause = error.downcast_ref::<Error>();
                if is_alone && section.borrow().last.is_none() && !cause.is_some_and(Error::is_retriable) {
                    return Err(error);
                }
                let brief = cause.filter(|cause| is_unreachable(cause)).map(without_advice);
                section.borrow_mut().failure = Some(brief.unwrap_or_else(|| error.to_string()));
            }
        }
        tokio::time::sleep(interval).await;
    }
}

async fn redraw(
    screen: &mut Screen,
    sections: &[RefCell<Section>],
    limit: usize,
    out: &OutputWriter,
) -> Result<()> {
    loop {
        screen.draw(|size| frame(sections, limit, size, Instant::now(), out))?;
        tokio::time::sleep(DRAW_INTERVAL).await;
    }
}

impl Section {
    fn look(&self) -> Option<&Look> {
        self.last.as_ref()?.1.as_ref()
    }

    /// What stands above the table if the cluster does not answer.
    fn outage(&self, now: Instant) -> Option<String> {
        let age = |since: Instant| duration_text(now.saturating_duration_since(since).as_secs() * 1000);
        let asked = self.asked.filter(|asked| self.failure.is_some() || now >= *asked + LATE_AFTER)?;
        let rows = self.last.as_ref().map(|(at, _)| format!(", the rows are {} old", age(*at)));
        let why = self.failure.as_ref().map(|why| format!(": {why}"));
        Some(format!("NO ANSWER for {}{}{}", age(asked), rows.unwrap_or_default(), why.unwrap_or_default()))
    }

    /// What stands under the table.
    fn remarks(&self) -> Vec<String> {
        let Some(look) = self.look() else { return Vec::new() };
        let missing = look.omissions.texts().into_iter().map(str::to_owned);
        let mut remarks: Vec<String> = missing.chain(look.stuck.iter().cloned()).collect();
        if remarks.len() > REMARKS_MAX {
            let rest = remarks.split_off(REMARKS_MAX - 1).len();
            remarks.push(format!("and {rest} more, which --once shows"));
        }
        remarks
    }

    /// With the first `count` rows.
    fn lines(&self, count: usize, width: usize, now: Instant, out: &OutputWriter) -> Vec<String> {
        let text = |text: String| cut(&printable(&text), width);
        let title = match &self.last {
            Some((_, Some(look))) => look.title(self.view, count),
            Some((_, None)) => NO_CLIENTS.to_owned(),
            None => format!("{}s", self.view.kind()),
        };
        let mut lines: Vec<String> = [title].into_iter().chain(self.outage(now)).map(text).collect();
        if let Some(look) = self.look().filter(|_| count > 0) {
            lines.extend(out.fitted(
                &self.view.columns(look.coverage.is_sampled),
                &look.rows[..count],
                width,
            ));
        }
        lines.extend(self.remarks().into_iter().map(text));
        lines.push(String::new());
        lines
    }
}

/// The tables share the height evenly, and what one does not need goes to the others.
fn frame(
    sections: &[RefCell<Section>],
    limit: usize,
    size: Size,
    now: Instant,
    out: &OutputWriter,
) -> Vec<String> {
    let sections: Vec<_> = sections.iter().map(RefCell::borrow).collect();
    let wanted: Vec<usize> =
        sections.iter().map(|section| section.look().map_or(0, |look| look.rows.len().min(limit))).collect();
    let texts: usize = sections.iter().map(|section| section.lines(0, size.width, now, out).len()).sum();
    let headers = wanted.iter().filter(|count| **count > 0).count();
    // The footer takes the place of the last empty line.
    let room = size.height.saturating_sub(texts + headers);
    let mut counts = vec![0; sections.len()];
    let turns = (0..room).flat_map(|row| wanted.iter().enumerate().filter(move |(_, count)| row < **count));
    turns.take(room).for_each(|(index, _)| counts[index] += 1);
    let tables =
        sections.iter().zip(counts).flat_map(|(section, count)| section.lines(count, size.width, now, out));
    let mut lines: Vec<String> = tables.collect();
    lines.resize(size.height - 1, String::new());
    lines.push(cut(FOOTER, size.width));
    lines
}

#[cfg(test)]
mod tests {
    use ottla_admin::activity::Coverage;
    use serde_json::json;

    use ottla_admin::omissions::Omissions;

    use super::*;
    use crate::options::{Color, OutputFormat};
    use crate::top::view::Sort;

    fn section(view: View, count: usize, at: Instant) -> RefCell<Section> {
        let rows = (0..count).map(|n| json!({view.kind(): format!("n{n}"), "bytes_in_per_second": 2048}));
        let coverage = Coverage { is_sampled: true, window_ms: 2000, ..Coverage::default() };
        let look = Look {
            rows: rows.collect(),
            sort: Sort::Rate,
            coverage,
            stuck: Vec::new(),
            omissions: Omissions::default(),
        };
        RefCell::new(Section { view, last: Some((at, Some(look))), asked: None, failure: None })
    }

    fn drawn(sections: &[RefCell<Section>], width: usize, height: usize, now: Instant) -> Vec<String> {
        let out = OutputWriter::new(OutputFormat::Text, Color::Never);
        frame(sections, usize::MAX, Size { width, height }, now, &out)
    }

    #[test]
    fn tables_share_the_terminal_whatever_its_size() {
        let now = Instant::now();
        let sections = [section(View::Topics, 100, now), section(View::Groups, 1, now)];
        let expected = [
            "topics by rate, 3 of 100, sampled over 2s",
            "TOPIC  REC IN/S   IN/S",
            "n0     -         2 KiB",
            "n1     -         2 KiB",
            "n2     -         2 KiB",
            "",
            "groups by rate, sampled over 2s",
            "GROUP  STATE  LAG  TREND  OFFSETS/S",
            "n0     -      -    -      -",
            FOOTER,
        ];
        assert_eq!(drawn(&sections, 42, 10, now), expected);
        for (width, height) in [(1, 1), (5, 3), (30, 7), (200, 200)] {
            let lines = drawn(&sections, width, height, now);
            assert!(
                lines.len() == height && lines.iter().all(|line| line.chars().count() <= width),
                "{lines:?}"
            );
        }
    }

    #[test]
    fn an_outage_is_shown_above_the_last_rows() {
        let at = Instant::now();
        let sections = [section(View::Topics, 1, at)];
        let after = |seconds| drawn(&sections, 80, 9, at + Duration::from_secs(seconds));
        sections[0].borrow_mut().asked = Some(at + Duration::from_secs(2));
        assert!(after(3)[1].starts_with("TOPIC"));
        assert_eq!(after(7)[1], "NO ANSWER for 5s, the rows are 7s old");
        sections[0].borrow_mut().failure = Some("refused\u{1b}\u{202e}!".to_owned());
        assert_eq!(after(4)[1], "NO ANSWER for 2s, the rows are 4s old: refused  !");
        assert!(after(3)[3].starts_with("n0"));
    }
}
