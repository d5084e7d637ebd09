//! Splits the input of `produce` into lines as it arrives. Text gives the same lines however it was saved; binary lines stay as
//! they are.

use std::collections::VecDeque;

use anyhow::{Context, Result, bail};
use ottla_protocol::text::Encoding;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use super::input::RECORD_BYTES_MAX;
use crate::failure::unreadable;

const BUFFER_BYTES: usize = 256 << 10;
/// Most memory for blank lines that may turn out to be the last ones. More of them are records.
const HELD_BYTES_MAX: usize = 1 << 20;
const MARK: &[u8] = "\u{feff}".as_bytes();

/// Lines of a source.
pub struct Lines {
    name: String,
    reader: BufReader<Box<dyn AsyncRead + Send + Unpin>>,
    /// Whether lines only lose their line feed.
    is_exact: bool,
    /// `None` until the first line has shown it.
    encoding: Option<Encoding>,
    /// Whether a line of text has ended in CRLF.
    has_crlf: bool,
    is_ended: bool,
    /// The beginning of the next line, as it was read.
    raw: Vec<u8>,
    read_bytes: u64,
    /// Lines that are read but not returned. They wait while `held_bytes` is not 0: then all of them are blank.
    queue: VecDeque<Vec<u8>>,
    held_bytes: usize,
    line: Vec<u8>,
    number: u64,
}

impl Lines {
    pub fn new(name: String, reader: Box<dyn AsyncRead + Send + Unpin>, is_exact: bool) -> Lines {
        Lines {
            name,
            reader: BufReader::with_capacity(BUFFER_BYTES, reader),
            is_exact,
            encoding: is_exact.then_some(Encoding::Bytes),
            has_crlf: false,
            is_ended: false,
            raw: Vec::new(),
            read_bytes: 0,
            queue: VecDeque::new(),
            held_bytes: 0,
            line: Vec::new(),
            number: 0,
        }
    }

    /// The source's name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The number of the last line, from 1.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// The last line, without its end.
    pub fn line(&self) -> &[u8] {
        &self.line
    }

    /// How many bytes were read since the last call.
    pub fn take_read_bytes(&mut self) -> u64 {
        std::mem::take(&mut self.read_bytes)
    }

    /// Reads the next line; false at the end. Cancel-safe: a line that has been read in part is kept.
    ///
    /// # Errors
    /// The source cannot be read, the line is too long, or UTF-16 is broken.
    pub async fn advance(&mut self) -> Result<bool> {
        while self.queue.is_empty() || self.held_bytes > 0 {
            self.read_raw().await.with_context(|| unreadable(&self.name))?;
            if self.raw.is_empty() {
                return Ok(false);
            }
            let number = self.number + self.queue.len() as u64 + 1;
            let has_end = self.raw.contains(&b'\n') || self.raw.contains(&b'\r');
            let line = self.take_line().with_context(|| format!("{}, line {number}", self.name))?;
            let is_all = number == 1 && self.is_ended;
            if is_all && !self.is_exact && line.contains(&b'\r') && is_text(&line, false) {
                self.split_at_carriage_returns(line);
                continue;
            }
            if line.is_empty() && !has_end {
                // Nothing but a byte order mark.
                return Ok(false);
            }
            // The first line always counts: `echo | ottla produce --key KEY --tombstones` deletes a key.
            let is_blank = line.iter().all(|byte| matches!(byte, b' ' | b'\t'));
            let is_held = is_blank && !self.is_exact && number > 1 && self.held_bytes < HELD_BYTES_MAX;
            self.held_bytes = if is_held { self.held_bytes + size_of_val(&line) + line.len() } else { 0 };
            self.queue.push_back(line);
        }
        // Its memory is used again.
        self.raw = std::mem::replace(&mut self.line, self.queue.pop_front().expect("it is not empty"));
        self.raw.clear();
        self.number += 1;
        Ok(true)
    }

    /// Begins again with a text that has no line feed: there CR ends lines, as in Excel's "CSV (Macintosh)".
    fn split_at_carriage_returns(&mut self, mut text: Vec<u8>) {
        text.iter_mut().filter(|byte| **byte == b'\r').for_each(|byte| *byte = b'\n');
        let again = Lines::new(std::mem::take(&mut self.name), Box::new(std::io::Cursor::new(text)), false);
        *self = Lines { encoding: Some(Encoding::Bytes), ..again };
    }

    /// Reads until `raw` is a whole line or too long, or the source ends.
    async fn read_raw(&mut self) -> std::io::Result<()> {
        loop {
            if self.encoding.is_none() && (self.is_ended || self.raw.ends_with(b"\n")) {
                self.encoding = Some(self.find_encoding().await?);
            }
            let is_even = self.raw.len().is_multiple_of(2);
            let is_whole = match self.encoding {
                None | Some(Encoding::Bytes) => self.raw.ends_with(b"\n"),
                Some(Encoding::Utf16Le) => is_even && self.raw.ends_with(b"\n\0"),
                Some(Encoding::Utf16Be) => is_even && self.raw.ends_with(b"\0\n"),
            };
            if is_whole || self.is_ended {
                return Ok(());
            }
            // After half a line feed, only its other half.
            let is_half = !is_even && self.raw.ends_with(b"\n");
            let left = if is_half { 1 } else { (RECORD_BYTES_MAX + 1).saturating_sub(self.raw.len() as u64) };
            self.is_ended = (&mut self.reader).take(left).read_until(b'\n', &mut self.raw).await? == 0;
        }
    }

    /// Judges by the first line. Waits for more only if that lacks nothing but the second byte of its line feed.
    async fn find_encoding(&mut self) -> std::io::Result<Encoding> {
        let is_half =
            self.raw.ends_with(b"\n") && encoding_of(&[&self.raw[..], &[0]].concat()) == Encoding::Utf16Le;
        let behind = if is_half { self.reader.fill_buf().await? } else { self.reader.buffer() };
        Ok(encoding_of(&[&self.raw, behind].concat()))
    }

    /// Makes a line of `raw`.
    fn take_line(&mut self) -> Result<Vec<u8>> {
        let mut line = std::mem::take(&mut self.raw);
        self.read_bytes += line.len() as u64;
        if line.len() as u64 > RECORD_BYTES_MAX {
            bail!("the line is too long for a record: check that the input is a text file");
        }
        let wide = self.encoding.filter(|encoding| *encoding != Encoding::Bytes);
        if let Some(encoding) = wide {
            let text = characters(&line, encoding).collect::<Option<String>>();
            let advice =
                "the input begins as UTF-16 but contains invalid UTF-16: save it as UTF-8, or use --exact";
            line = text.context(advice)?.into_bytes();
        }
        line.pop_if(|last| *last == b'\n');
        let is_dressed = !self.is_exact && (line.ends_with(b"\r") || line.starts_with(MARK));
        if is_dressed && (wide.is_some() || is_text(&line, self.has_crlf)) {
            self.has_crlf |= line.pop_if(|last| *last == b'\r').is_some();
            // Files that were joined with `cat` have a mark at the start of each part.
            if line.starts_with(MARK) {
                line.drain(..MARK.len());
            }
        }
        Ok(line)
    }
}

/// UTF-16 if the first line is text in it: any text behind a byte order mark, and Latin letters without one. Binary data may begin
/// like a mark.
fn encoding_of(start: &[u8]) -> Encoding {
    let (encoding, has_mark) = match (Encoding::of_mark(start), start) {
        (Some((Encoding::Bytes, _)), _) => return Encoding::Bytes,
        (Some((encoding, _)), _) => (encoding, true),
        (None, [_, 0, _, 0, ..]) => (Encoding::Utf16Le, false),
        (None, [0, _, 0, _, ..]) => (Encoding::Utf16Be, false),
        (None, _) => return Encoding::Bytes,
    };
    let is_letter = |sign: char| u8::try_from(sign).map_or(has_mark, |byte| !is_binary(byte));
    let is_text = match characters(start, encoding)
        .find(|sign| !sign.is_some_and(|sign| !matches!(sign, '\n' | '\r') && is_letter(sign)))
    {
        Some(other) => matches!(other, Some('\n' | '\r')),
        None => !start.ends_with(b"\n"),
    };
    if is_text { encoding } else { Encoding::Bytes }
}

/// The characters of UTF-16; `None` for half of one.
fn characters(bytes: &[u8], encoding: Encoding) -> impl Iterator<Item = Option<char>> {
    let unit = if encoding == Encoding::Utf16Be { u16::from_be_bytes } else { u16::from_le_bytes };
    let (pairs, odd) = bytes.as_chunks();
    char::decode_utf16(pairs.iter().map(move |pair| unit(*pair)))
        .map(Result::ok)
        .chain(odd.iter().map(|_| None))
}

/// Whether a line is text: UTF-8, or a code page of Windows, which shows by ASCII or by the lines before it.
fn is_text(line: &[u8], follows_crlf: bool) -> bool {
    let is_mostly_ascii = || 2 * line.iter().filter(|byte| byte.is_ascii()).count() > line.len() + 1;
    !line.iter().copied().any(is_binary)
        && (follows_crlf || std::str::from_utf8(line).is_ok() || is_mostly_ascii())
}

/// Control characters, except white space, escapes for colours, and separators of fields.
pub fn is_binary(byte: u8) -> bool {
    matches!(byte, 0..=0x08 | 0x0e..=0x1a)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::io::AsyncWriteExt as _;

    use super::*;

    fn read(input: &[u8], is_exact: bool) -> Result<Vec<Vec<u8>>> {
        let mut lines = Lines::new("in".to_owned(), Box::new(std::io::Cursor::new(input.to_vec())), is_exact);
        let mut all = Vec::new();
        while lines.advance().now_or_never().expect("it is in memory")? {
            all.push(lines.line().to_vec());
            assert_eq!(lines.number(), all.len() as u64);
        }
        Ok(all)
    }

    fn encodings(text: &str) -> [Vec<u8>; 3] {
        let wide = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
        [text.into(), wide(u16::to_le_bytes), wide(u16::to_be_bytes)]
    }

    #[test]
    fn text_gives_the_same_lines_however_it_is_saved() {
        // 上 and ਅ have the byte of a line feed.
        for (mark, first) in [("", "grün"), ("\u{feff}", "grün"), ("\u{feff}", "上ਅĀ😀")] {
            for expected in [&[first, "", " ", "Āਅ上 "][..], &[first]] {
                for (end, last) in [
                    ("\n", ""),
                    ("\n", "\n"),
                    ("\r", "\r"),
                    ("\r", "\r\r \r"),
                    ("\r\n", "\r\n"),
                    ("\r\n", "\r\n\r\n \t\r\n "),
                ] {
                    for saved in encodings(&format!("{mark}{}{last}", expected.join(end))) {
                        let expected: Vec<_> = expected.iter().map(|line| line.as_bytes()).collect();
                        assert_eq!(read(&saved, false).unwrap(), expected, "{saved:x?}");
                    }
                }
            }
        }
        assert_eq!(read(b"gr\xfcn\r\n\xe4\xe0\r\n", false).unwrap(), [&b"gr\xfcn"[..], b"\xe4\xe0"]);
        assert_eq!(read(b"\r\n\r\n", false).unwrap(), [b""]);
    }

    #[test]
    fn carriage_returns_end_lines_only_in_text_without_line_feeds() {
        assert_eq!(read(b"a\rb", false).unwrap(), [b"a", b"b"]);
        assert_eq!(read(b"a\rb\n", false).unwrap(), [b"a\rb"]);
        assert_eq!(read(b"a\rb\nc\rd", false).unwrap(), [b"a\rb", b"c\rd"]);
        assert_eq!(read(b"a\rb", true).unwrap(), [b"a\rb"]);
        assert_eq!(read(b"\x01\rb", false).unwrap(), [b"\x01\rb"]);
    }

    #[test]
    fn binary_lines_and_exact_ones_stay_as_they_are() {
        let binary = [
            &b"\x08\r"[..],
            b"\xff\xfe",
            b"\xff\xfe\0\x01",
            b"\xfe\xff\x80",
            b"a\0b\0",
            b"\x80\x81\r",
            b"\xef\xbb\xbf\0",
        ];
        for line in binary {
            assert_eq!(read(&[line, b"\n"].concat(), false).unwrap(), [line]);
            assert_eq!(read(&[line, b"\n", line].concat(), false).unwrap(), [line, line]);
        }
        assert_eq!(read(b"\xef\xbb\xbfa\r\n\n", true).unwrap(), [&b"\xef\xbb\xbfa\r"[..], b""]);
        assert_eq!(read(b"\xff\xfea\0\n\0", true).unwrap(), [&b"\xff\xfea\0"[..], b"\0"]);
    }

    #[test]
    fn broken_utf16_is_named_with_its_line() {
        let error = format!("{:#}", read(b"\xff\xfea\0\n\0\n\0bc\n", false).unwrap_err());
        assert!(error.starts_with("in, line 3: the input begins as UTF-16"), "{error}");
    }

    #[test]
    fn an_empty_file_with_a_byte_order_mark_has_no_lines() {
        for input in encodings("\u{feff}") {
            assert_eq!(read(&input, false).unwrap(), Vec::<Vec<u8>>::new());
        }
    }

    #[tokio::test]
    async fn a_line_is_there_with_its_last_byte() {
        for (first, second) in encodings("\u{feff}a\r\n").into_iter().zip(encodings("b\n")) {
            let (mut pipe, reader) = tokio::io::duplex(64);
            let mut lines = Lines::new("in".to_owned(), Box::new(reader), false);
            for (bytes, expected) in [(first, b"a"), (second, b"b")] {
                for byte in bytes {
                    assert!(lines.advance().now_or_never().is_none());
                    pipe.write_u8(byte).await.unwrap();
                    tokio::task::yield_now().await;
                }
                assert!(lines.advance().now_or_never().unwrap().unwrap());
                assert_eq!(lines.line(), expected);
            }
        }
    }
}
