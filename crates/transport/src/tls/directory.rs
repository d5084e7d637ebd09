//! A directory of authorities, as OpenSSL and librdkafka take in place of a file.

use std::io;
use std::path::{Path, PathBuf};

/// The files that count, by name: those that `openssl rehash` has linked, or without such links all `*.pem` and `*.crt`.
pub(super) fn authorities(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths =
        std::fs::read_dir(directory)?.map(|entry| Ok(entry?.path())).collect::<io::Result<Vec<_>>>()?;
    paths.retain(|path| path.is_file());
    // OpenSSL finds only what is linked, so an authority without a link may have been withdrawn.
    if paths.iter().any(|path| is_named_by_hash(path)) {
        paths.retain(|path| is_named_by_hash(path));
    } else {
        paths.retain(|path| path.extension().is_some_and(|end| end == "pem" || end == "crt"));
    }
    if paths.is_empty() {
        return Err(io::Error::other("there is no *.pem or *.crt in this directory"));
    }
    paths.sort();
    Ok(paths)
}

/// Like `5ed36f99.0`.
fn is_named_by_hash(path: &Path) -> bool {
    path.file_name().and_then(|name| name.to_str()?.split_once('.')).is_some_and(|(hash, number)| {
        hash.len() == 8 && hash.bytes().all(|byte| byte.is_ascii_hexdigit()) && number.parse::<u32>().is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_stands_for_its_linked_authorities_or_else_for_all() {
        let directory = tempfile::tempdir().unwrap();
        let after_adding = |names: &[&str]| {
            names.iter().for_each(|name| std::fs::write(directory.path().join(name), "").unwrap());
            let files = authorities(directory.path())?;
            io::Result::<Vec<_>>::Ok(files.iter().map(|path| path.file_name().unwrap().to_owned()).collect())
        };
        assert!(after_adding(&["README", "own.key"]).unwrap_err().to_string().contains("no *.pem or *.crt"));
        assert_eq!(after_adding(&["b.pem", "a.crt"]).unwrap(), ["a.crt", "b.pem"]);
        assert_eq!(after_adding(&["5ed36f99.0", "5ed36f99.r0"]).unwrap(), ["5ed36f99.0"]);
    }
}
