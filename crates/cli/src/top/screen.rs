//! The whole terminal, for a view that is redrawn. Dropping a [`Screen`] leaves the terminal as it was.

use std::io::{self, IsTerminal, Read, Write};

use crossterm::cursor::{Hide, MoveTo, Show};
use crossterm::terminal::{
    self, Clear, ClearType, DisableLineWrap, EnableLineWrap, EnterAlternateScreen, LeaveAlternateScreen,
};
use crossterm::{execute, queue};
use tokio::sync::oneshot;

/// For a terminal that does not tell its size.
const USUAL_SIZE: Size = Size { width: 80, height: 24 };
/// In raw mode, Ctrl-C and Ctrl-\ are bytes and no signals.
const QUIT_KEYS: &[u8] = b"qQ\x03\x1c";

/// In characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub width: usize,
    pub height: usize,
}

pub struct Screen {
    is_raw: bool,
    drawn: (Size, Vec<String>),
}

impl Screen {
    pub fn enter() -> io::Result<Screen> {
        let screen = Screen { is_raw: io::stdin().is_terminal(), drawn: (USUAL_SIZE, Vec::new()) };
        if screen.is_raw {
            terminal::enable_raw_mode()?;
        }
        execute!(io::stdout(), EnterAlternateScreen, DisableLineWrap, Hide, Clear(ClearType::All))?;
        Ok(screen)
    }

    /// Completes when the user presses a key that ends the view.
    pub fn quit(&self) -> impl Future<Output = ()> + use<> {
        let (pressed, quit) = oneshot::channel();
        if self.is_raw {
            // Nothing can interrupt the read, so the thread ends with the process.
            std::thread::spawn(move || {
                // The input only ends with the terminal.
                let _key =
                    io::stdin().lock().bytes().map_while(Result::ok).find(|key| QUIT_KEYS.contains(key));
                pressed.send(())
            });
        }
        async {
            if quit.await.is_err() {
                std::future::pending().await
            }
        }
    }

    /// Draws the lines that `frame` makes for the current size, if anything has changed.
    pub fn draw(&mut self, frame: impl FnOnce(Size) -> Vec<String>) -> io::Result<()> {
        let size = match terminal::size() {
            Ok((width @ 1.., height @ 1..)) => Size { width: width.into(), height: height.into() },
            _ => USUAL_SIZE,
        };
        let next = (size, frame(size));
        if next == self.drawn {
            return Ok(());
        }
        // Lines are overwritten in one write, since a screen that is cleared first flickers.
        let mut bytes = Vec::new();
        for (row, index) in (0..).zip(0..size.height) {
            let line = next.1.get(index).map_or("", String::as_str);
            queue!(bytes, MoveTo(0, row))?;
            bytes.extend(line.as_bytes());
            // At the right edge, that would erase the last character.
            if console::measure_text_width(line) < size.width {
                queue!(bytes, Clear(ClearType::UntilNewLine))?;
            }
        }
        self.drawn = next;
        let mut stdout = io::stdout().lock();
        stdout.write_all(&bytes)?;
        stdout.flush()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // These only fail if the terminal is gone.
        drop(execute!(io::stdout(), Show, EnableLineWrap, LeaveAlternateScreen));
        if self.is_raw {
            drop(terminal::disable_raw_mode());
        }
    }
}
