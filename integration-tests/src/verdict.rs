//! Remembers failures that a second try must not hide. Tests get a second try because the machine may be busy, but
//! other failures count. Tests of other crates include this file as a module, so it imports nothing from here.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;

/// The path of a file that exists if this test has failed in this run for another reason than a time-out.
pub(crate) fn place() -> PathBuf {
    let run = std::env::var("NEXTEST_RUN_ID").or_else(|_| std::env::var("OTTLA_TEST_RUN"));
    let run = run.unwrap_or_else(|_| std::process::id().to_string());
    let thread = std::thread::current();
    let name = thread.name().expect("the test's thread has its name");
    std::env::temp_dir().join(format!("ottla-it-verdict-{run}-{name}"))
}

/// Runs a part of a test, on the test's own thread or one with its name. If it fails for another reason than a
/// time-out, the next try fails at its first such part.
pub fn remembered<T>(part: impl FnOnce() -> T) -> T {
    let place = place();
    assert!(!place.exists(), "the first try failed, and not for want of time: see there");
    catch_unwind(AssertUnwindSafe(part)).unwrap_or_else(|wrong| {
        if !is_in_vain(wrong.as_ref()) {
            std::fs::write(place, "").expect("a file for the verdict");
        }
        resume_unwind(wrong)
    })
}

/// Whether a test panicked because of a time-out.
pub fn is_in_vain(panic: &(dyn Any + Send)) -> bool {
    panic.downcast_ref::<String>().is_some_and(|text| text.starts_with("waited "))
}
