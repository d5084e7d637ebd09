//! zstd frames. Their contexts are reused: creating one queries the processor's features, which traps on a virtual machine, and
//! allocates a window.

use std::io;

use zstd::zstd_safe::{DCtx, DParameter, ErrorCode, InBuffer, OutBuffer, ResetDirective, get_error_name};

use crate::records::spares::{Spare, Spares};

/// Frames that need a larger window (log 2 of bytes) are refused. This is zstd's own default, which its highest level needs.
const WINDOW_LOG_MAX: u32 = 27;
/// A larger context is not kept. The default level needs a window of 2 MiB.
const KEPT_BYTES_MAX: usize = 3 << 20;

static CONTEXTS: Spares<DCtx<'static>> = Spares::new(|context| context.sizeof() <= KEPT_BYTES_MAX);

pub(super) struct ZstdReader<'a> {
    context: Spare<DCtx<'static>>,
    input: InBuffer<'a>,
    has_frame_ended: bool,
}

impl<'a> ZstdReader<'a> {
    pub fn new(input: &'a [u8]) -> io::Result<Self> {
        let mut context = CONTEXTS.take_or(DCtx::create);
        context.reset(ResetDirective::SessionOnly).map_err(error_of)?;
        context.set_parameter(DParameter::WindowLogMax(WINDOW_LOG_MAX)).map_err(error_of)?;
        Ok(Self { context, input: InBuffer::around(input), has_frame_ended: false })
    }

    /// Decompresses into `out`, which is not empty. Returns 0 after the last frame.
    pub fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let mut out = OutBuffer::around(out);
        while out.pos() == 0 {
            let is_input_left = self.input.pos() < self.input.src.len();
            if self.has_frame_ended && !is_input_left {
                break;
            }
            self.has_frame_ended =
                self.context.decompress_stream(&mut out, &mut self.input).map_err(error_of)? == 0;
            if !self.has_frame_ended && !is_input_left && out.pos() == 0 {
                return Err(io::Error::new(io::ErrorKind::UnexpectedEof, "incomplete frame"));
            }
        }
        Ok(out.pos())
    }
}

fn error_of(code: ErrorCode) -> io::Error {
    io::Error::other(get_error_name(code))
}
