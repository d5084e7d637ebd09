//! A record as the fields of a form. Browsers change line breaks and cannot hold every byte, so what they would spoil is hex or JSON.

use ottla_admin::record_json::{Header, ParsedRecord, headers_text, parse_headers};

use super::encoding::{ORIGINAL, SUBJECT};
use super::view::{hex, parse_hex};
use crate::page::Failure;
use crate::visit::Fields;

/// Without the partition, which only the topic can judge. JSON for a schema stays text.
pub(super) fn parse(fields: &Fields) -> Result<ParsedRecord, Failure> {
    let bytes = |name: &str| match fields.text(&format!("{name}_as")) {
        // Browsers send each line break as CRLF, though it was typed as LF.
        "" | SUBJECT | ORIGINAL => Ok(fields.text(name).replace("\r\n", "\n").into_bytes()),
        "hex" => parse_hex(fields.text(name)).ok_or_else(|| {
            Failure::bad_request(format!(
                "The {name} is not valid hex. Enter two digits per byte, as in ca fe 00."
            ))
        }),
        _ => Err(Failure::bad_request(format!("Enter the {name} as text or as hex."))),
    };
    let (has_key, is_tombstone) =
        (fields.get("key").is_some() || fields.text("key_as") == "hex", fields.get("tombstone").is_some());
    if is_tombstone && fields.get("value").is_some() {
        return Err(Failure::bad_request(
            "A tombstone has no value. Clear the value, or deselect Tombstone.",
        ));
    }
    let headers = match (fields.text("headers_as"), fields.text("headers")) {
        ("json", text) if !text.trim().is_empty() => {
            parse_headers(text).map_err(|wrong| Failure::bad_request(format!("The input is {wrong}.")))?
        }
        (_, text) => parse_lines(text),
    };
    Ok(ParsedRecord {
        key: has_key.then(|| bytes("key")).transpose()?,
        value: (!is_tombstone).then(|| bytes("value")).transpose()?,
        headers,
        ..ParsedRecord::default()
    })
}

/// The fields from which [`parse`] makes the same bytes again.
pub(super) fn fields(record: &ParsedRecord) -> Fields {
    let mut pairs = vec![("partition", record.partition.map(|index| index.to_string()).unwrap_or_default())];
    if let Some(key) = &record.key {
        match typable(key).filter(|text| !text.is_empty() && !text.contains('\n')) {
            Some(text) => pairs.push(("key", text.to_owned())),
            None => pairs.extend([("key", hex(key)), ("key_as", "hex".to_owned())]),
        }
    }
    match record.value.as_deref().map(|value| (value, typable(value))) {
        None => pairs.push(("tombstone", "on".to_owned())),
        Some((_, Some(text))) => pairs.push(("value", text.to_owned())),
        Some((value, None)) => pairs.extend([("value", hex(value)), ("value_as", "hex".to_owned())]),
    }
    let line = |(name, value): &Header| {
        [Some(&name[..]), value.as_deref()].into_iter().flatten().collect::<Vec<_>>().join(&b'=')
    };
    let lines = record.headers.iter().map(line).collect::<Vec<_>>().join(&b'\n');
    match typable(&lines).filter(|text| parse_lines(text) == record.headers) {
        Some(text) => pairs.push(("headers", text.to_owned())),
        None => pairs.extend([("headers", headers_text(&record.headers)), ("headers_as", "json".to_owned())]),
    }
    Fields::parse(serde_urlencoded::to_string(pairs).expect("pairs of text can be encoded").as_bytes())
}

fn typable(bytes: &[u8]) -> Option<&str> {
    str::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains(|sign: char| sign.is_control() && !matches!(sign, '\n' | '\t')))
}

fn parse_lines(text: &str) -> Vec<Header> {
    let header = |line: &str| match line.split_once('=') {
        Some((name, value)) => (name.into(), Some(value.into())),
        None => (line.into(), None),
    };
    text.lines().filter(|line| !line.trim().is_empty()).map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn typed(form: &str) -> Option<ParsedRecord> {
        parse(&Fields::parse(form.as_bytes())).ok()
    }

    #[test]
    fn a_record_is_sent_as_typed() {
        let record = typed("key=&value=\r\n a\r\nb &headers=a=b=c\r\n\r\na=\r\nn\r\n").unwrap();
        assert_eq!((record.key, record.value), (None, Some(b"\n a\nb ".to_vec())));
        assert_eq!(
            record.headers,
            [("a".into(), Some("b=c".into())), ("a".into(), Some("".into())), ("n".into(), None)]
        );
        assert_eq!(typed("").unwrap().value, Some(Vec::new()));
        assert_eq!(typed("tombstone=on").unwrap().value, None);
        for form in
            ["tombstone=on&value=a", "key=c&key_as=hex", "value_as=octal", "headers=a&headers_as=json"]
        {
            assert_eq!(typed(form), None, "{form}");
        }
    }

    #[test]
    fn a_copy_passes_a_browser_byte_for_byte() {
        let samples =
            ["", " ", "é", "a=b", "\n", "a\r\nb", "a\rb", "\0"].map(|text| Some(text.as_bytes().to_vec()));
        let samples = [&samples[..], &[None, Some(vec![0xff])]].concat();
        for (one, other) in samples.iter().flat_map(|one| samples.iter().map(move |other| (one, other))) {
            let headers = vec![(one.clone().unwrap_or_default(), other.clone()); 2];
            let record =
                ParsedRecord { key: one.clone(), value: other.clone(), headers, ..ParsedRecord::default() };
            let as_a_browser_sends = |(name, text): (&str, &str)| {
                let text = text.replace("\r\n", "\n").replace('\r', "\n").replace('\0', "\u{fffd}");
                (name.to_owned(), text.replace('\n', if name == "key" { "" } else { "\r\n" }))
            };
            let sent: Vec<_> = fields(&record).pairs().map(as_a_browser_sends).collect();
            assert_eq!(typed(&serde_urlencoded::to_string(sent).unwrap()), Some(record));
        }
    }
}
