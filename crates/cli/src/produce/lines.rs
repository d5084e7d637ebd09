//! Splits the input of `produce` into lines as it arrives. Input that begins with a byte order mark is text, and is converted to UTF-8. All
//! other input is bytes, of which only line ends and blank last lines are dropped.

use std::collections::VecDeque;
use std::io::BufRead as _;

use anyhow::{Context, Result, bail};
use ottla_protocol::text::{Decoder, NotText, has_byte_order_mark};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};

use super::damage::is_binary;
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
    /// Set once the first line has begun with a byte order mark.
    text: Option<Text>,
    is_ended: bool,
    /// The beginning of the next line.
    raw: Vec<u8>,
    read_bytes: u64,
    /// Lines that are read but not returned. They wait while `held_bytes` is not 0: then all of them are blank.
    queue: VecDeque<Vec<u8>>,
    held_bytes: usize,
    line: Vec<u8>,
    number: u64,
}

/// The input behind a byte order mark.
#[derive(Default)]
struct Text {
    decoder: Decoder,
    /// In UTF-8, and not yet split into lines.
    decoded: VecDeque<u8>,
    /// Why the text ends behind `decoded`.
    error: Option<NotText>,
    is_ended: bool,
}

impl Text {
    /// An empty piece is the end of the input.
    fn push(&mut self, piece: &[u8]) {
        let mut decoded = String::new();
        self.is_ended = piece.is_empty();
        self.error = self.decoder.decode(piece, self.is_ended, &mut decoded).err();
        self.decoded.extend(decoded.as_bytes());
    }
}

impl Lines {
    pub fn new(name: String, reader: Box<dyn AsyncRead + Send + Unpin>, is_exact: bool) -> Lines {
        Lines {
            name,
            reader: BufReader::with_capacity(BUFFER_BYTES, reader),
            is_exact,
            text: None,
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

    /// Whether the first line has begun with a byte order mark.
    pub fn is_text(&self) -> bool {
        self.text.is_some()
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
    /// The source cannot be read, the line is too long, or what follows a byte order mark is not text.
    pub async fn advance(&mut self) -> Result<bool> {
        while self.queue.is_empty() || self.held_bytes > 0 {
            let number = self.number + self.queue.len() as u64 + 1;
            if self.text.is_none() {
                self.read_raw().await?;
                if number == 1 && !self.is_exact && has_byte_order_mark(&self.raw) {
                    self.text.insert(Text::default()).push(&std::mem::take(&mut self.raw));
                }
            }
            self.read_text().await?;
            if self.raw.is_empty() {
                return Ok(false);
            }
            let line = self.take_line().with_context(|| format!("{}, line {number}", self.name))?;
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

    /// Reads until `raw` is a whole line or too long, or the source ends.
    async fn read_raw(&mut self) -> Result<()> {
        if !self.is_ended {
            let left = (RECORD_BYTES_MAX + 1).saturating_sub(self.raw.len() as u64);
            let mut reader = (&mut self.reader).take(left);
            reader.read_until(b'\n', &mut self.raw).await.with_context(|| unreadable(&self.name))?;
            self.is_ended = !self.raw.ends_with(b"\n");
            self.read_bytes += self.raw.len() as u64;
        }
        Ok(())
    }

    /// The same behind a byte order mark. Does nothing for other input.
    async fn read_text(&mut self) -> Result<()> {
        let Some(text) = &mut self.text else { return Ok(()) };
        loop {
            text.decoded.read_until(b'\n', &mut self.raw)?;
            if self.raw.ends_with(b"\n") || self.raw.len() as u64 > RECORD_BYTES_MAX {
                return Ok(());
            }
            if let Some(error) = text.error {
                bail!("{}: {error}, or use --exact for binary data", self.name);
            }
            if text.is_ended {
                return Ok(());
            }
            let piece = match self.is_ended {
                true => &[],
                false => self.reader.fill_buf().await.with_context(|| unreadable(&self.name))?,
            };
            text.push(piece);
            let length = piece.len();
            self.reader.consume(length);
            self.read_bytes += length as u64;
        }
    }

    /// Makes a line of `raw`.
    fn take_line(&mut self) -> Result<Vec<u8>> {
        let mut line = std::mem::take(&mut self.raw);
        if line.len() as u64 > RECORD_BYTES_MAX {
            bail!("the line is too long for a record: check that the input is a text file");
        }
        line.pop_if(|last| *last == b'\n');
        // In binary data, CR is not part of a line end.
        if !self.is_exact
            && line.ends_with(b"\r")
            && (self.text.is_some() || !line.iter().copied().any(is_binary))
        {
            line.pop();
        }
        // Files that were joined with `cat` have a mark at the start of each part.
        if self.text.is_some() && line.starts_with(MARK) {
            line.drain(..MARK.len());
        }
        Ok(line)
    }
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
        for first in ["grün", "上ਅĀ😀"] {
            for expected in [&[first, "", " ", "Āਅ上 "][..], &[first]] {
                for (end, last) in [("\n", ""), ("\n", "\n"), ("\r\n", "\r\n"), ("\r\n", "\r\n\r\n \t\r\n ")]
                {
                    let text = expected.join(end) + last;
                    for saved in encodings(&format!("\u{feff}{text}")).into_iter().chain([text.into()]) {
                        let expected: Vec<_> = expected.iter().map(|line| line.as_bytes()).collect();
                        assert_eq!(read(&saved, false).unwrap(), expected, "{saved:x?}");
                    }
                }
            }
        }
        assert_eq!(read("\u{feff}a\n\u{feff}b\n".as_bytes(), false).unwrap(), [b"a", b"b"]);
        assert_eq!(read(b"\r\n\r\n", false).unwrap(), [b""]);
    }

    #[test]
    fn input_without_a_byte_order_mark_is_not_decoded() {
        for line in [&b"gr\xfcn"[..], b"\x08\r", b"a\0b\0", b"\0a\0b", b"\x80\x81", b"a\rb"] {
            assert_eq!(read(&[line, b"\n"].concat(), false).unwrap(), [line]);
            assert_eq!(read(&[line, b"\n", line].concat(), false).unwrap(), [line, line]);
        }
        assert_eq!(read(b"gr\xfcn\r\n\xff\xfea\n", false).unwrap(), [&b"gr\xfcn"[..], b"\xff\xfea"]);
    }

    #[test]
    fn exact_lines_keep_their_byte_order_mark_and_carriage_returns() {
        assert_eq!(read(b"\xef\xbb\xbfa\r\n\n", true).unwrap(), [&b"\xef\xbb\xbfa\r"[..], b""]);
        assert_eq!(read(b"\xff\xfea\0\n\0", true).unwrap(), [&b"\xff\xfea\0"[..], b"\0"]);
    }

    #[test]
    fn bytes_behind_a_byte_order_mark_that_are_not_text_are_named_with_their_line() {
        for (input, start) in [
            (&b"\xff\xfea\0\n\0\n\0bc\n"[..], "in: line 3 is not valid UTF-16LE"),
            (b"\xff\xfea", "in: line 1 is not valid UTF-16LE"),
            (b"\xef\xbb\xbfa\ngr\xfcn\n", "in: line 2 is not valid UTF-8"),
            (b"\xef\xbb\xbf\0\n", "in: line 1 has zero bytes"),
        ] {
            let error = read(input, false).unwrap_err().to_string();
            assert!(error.starts_with(start) && error.contains("--exact"), "{error}");
        }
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
