//! The body of the fuzz target `settings_file`; the tests of `ottla-protocol` replay its corpus through the same function.

use ottla_protocol::settings::{jaas, properties};
use ottla_protocol::text;

/// Line ends of Windows change no setting, and the options of JAAS that are read can be written.
pub fn settings_file(data: &[u8]) {
    let Ok(text) = text::decode(data) else { return };
    let entries = properties::parse(&text).ok();
    if !text.contains('\r') {
        assert_eq!(properties::parse(&text.replace('\n', "\r\n")).ok(), entries);
    }
    let in_sections = jaas::sections(&text).into_iter().flatten().flat_map(|(_, entries)| entries);
    let values =
        entries.into_iter().flatten().map(|entry| entry.value).chain(jaas::unescaped(&text)).chain([text]);
    let alone = values.filter_map(|value| jaas::options(&value).ok());
    for options in in_sections.map(|entry| entry.options).chain(alone) {
        assert_eq!(jaas::options(&jaas::entry("Module", &options)), Ok(options));
    }
}
