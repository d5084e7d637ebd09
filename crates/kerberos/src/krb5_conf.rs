//! The two settings in `krb5.conf` that concern a server.

use std::time::Duration;

/// Settings of the section `[libdefaults]`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Krb5Conf {
    pub default_realm: Option<String>,
    pub clock_skew: Option<Duration>,
}

/// A directive that names other files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Include<'a> {
    File(&'a str),
    Directory(&'a str),
}

impl Krb5Conf {
    /// Adds the settings of one file, and calls `include` at each directive. As in MIT Kerberos, the first value of a setting applies.
    ///
    /// # Errors
    /// A line that could hide one of the settings is invalid, or `include` has failed.
    pub fn add(
        &mut self,
        text: &str,
        mut include: impl FnMut(&mut Self, Include<'_>) -> Result<(), String>,
    ) -> Result<(), String> {
        let (mut is_in_defaults, mut depth) = (false, 0_usize);
        for (index, line) in text.lines().map(str::trim).enumerate() {
            let result = match line.split_once([' ', '\t']) {
                _ if line.is_empty() || line.starts_with(['#', ';']) => Ok(()),
                Some(("include", path)) => include(self, Include::File(path.trim())),
                Some(("includedir", path)) => include(self, Include::Directory(path.trim())),
                _ if line.starts_with('[') => match line[1..].split_once(']') {
                    Some((name, _)) => {
                        (is_in_defaults, depth) = (name.trim().eq_ignore_ascii_case("libdefaults"), 0);
                        Ok(())
                    }
                    None => Err("the section name has no closing ]".to_owned()),
                },
                _ if is_in_defaults => self.add_default(line, &mut depth),
                _ => Ok(()),
            };
            result.map_err(|why| format!("line {}: {why}", index + 1))?;
        }
        Ok(())
    }

    /// `depth` counts the open braces of subsections, whose settings are for single realms or programs.
    fn add_default(&mut self, line: &str, depth: &mut usize) -> Result<(), String> {
        let line = line.split(['#', ';']).next().unwrap_or_default().trim();
        if line.starts_with('}') {
            *depth = depth.checked_sub(1).ok_or("this } closes nothing")?;
        } else if line.ends_with('{') {
            *depth += 1;
        } else if *depth == 0 {
            let (key, value) = line.split_once('=').ok_or("expected NAME = VALUE")?;
            let value = value.trim().trim_matches(['"', '\'']);
            // A star marks a value as final.
            match key.trim().trim_end_matches('*') {
                "default_realm" if !value.is_empty() => {
                    self.default_realm.get_or_insert_with(|| value.to_owned());
                }
                "clockskew" => {
                    self.clock_skew
                        .get_or_insert(duration(value).ok_or("clockskew must be a number of seconds")?);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn duration(text: &str) -> Option<Duration> {
    let mut units = [("s", 1), ("m", 60), ("h", 3600), ("", 1)].into_iter();
    let (number, seconds) = units.find_map(|(unit, seconds)| Some((text.strip_suffix(unit)?, seconds)))?;
    Some(Duration::from_secs(seconds) * number.trim().parse::<u32>().ok()?)
}
