//! The reader for all files that a user supplies. It limits their size and normalizes their
//! encoding.

use std::{
    fmt,
    fs::File,
    io::{self, Read},
    path::Path,
};

/// A kind of file that quorlock reads, which determines the file's size limit.
///
/// The locker reads password and certificate files in this way, and the `quorlock` command also its
/// configuration and nodes files. A program can use it to load or check the same files.
///
/// # Examples
///
/// ```
/// use std::io::ErrorKind;
/// use quorlock::FileKind;
///
/// let error = FileKind::Password.read("/dev/zero").unwrap_err();
/// assert_eq!(error.kind(), ErrorKind::FileTooLarge);
/// ```
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[non_exhaustive]
pub enum FileKind {
    /// A PEM file with certificates or a private key, of at most 4 MiB.
    Certificate,
    /// A configuration file of at most 1 MiB.
    Config,
    /// A list of node URLs of at most 64 KiB.
    Nodes,
    /// A password of at most 64 KiB.
    Password,
}

impl FileKind {
    /// Reads the file at `path`, which may also be a pipe or a device such as `/dev/stdin`.
    ///
    /// A byte order mark is removed, and UTF-16 with a byte order mark is converted to UTF-8. A
    /// password also loses its trailing line endings. All other bytes are returned unchanged.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read, exceeds the size limit, is invalid UTF-16, or is an empty
    /// password. The error contains neither the path nor any of the contents.
    ///
    /// # Blocking
    ///
    /// Blocks until the end of the file or the size limit is reached. A named pipe blocks until a
    /// writer has opened and closed it.
    pub fn read(self, path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
        self.read_from(File::open(path)?)
    }

    /// Reads the file at `path` like [`read`](Self::read), and returns it as text.
    ///
    /// # Errors
    ///
    /// Fails like `read`, and also if the file is not text in UTF-8 or UTF-16.
    pub fn read_to_string(self, path: impl AsRef<Path>) -> io::Result<String> {
        into_text(self.read(path)?)
    }

    fn read_from(self, source: impl Read) -> io::Result<Vec<u8>> {
        let (limit, name) = self.limit();
        // Pipes and devices report no size, so read one byte more than the limit allows.
        let mut source = source.take(limit.0 + 1);
        let mut bytes = Vec::new();
        source.read_to_end(&mut bytes)?;
        if source.limit() == 0 {
            let message =
                format!("the file is larger than {limit}, the limit for a {name}; check the path");
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }
        let mut bytes = decode(bytes)?;
        if self == Self::Password {
            // Editors and `echo` append a line ending.
            while bytes.last().is_some_and(|byte| b"\r\n".contains(byte)) {
                bytes.pop();
            }
            if bytes.is_empty() {
                return Err(invalid_data("the file is empty"));
            }
        }
        Ok(bytes)
    }

    /// Returns the size limit and the name of this kind of file.
    fn limit(self) -> (Size, &'static str) {
        match self {
            // A bundle of all public authorities has about 220 KiB.
            Self::Certificate => (Size(4 * MIB), "certificate or key file"),
            // Enough for thousands of groups.
            Self::Config => (Size(MIB), "configuration file"),
            // Enough for 15 URLs of 4 KiB each.
            Self::Nodes => (Size(64 * KIB), "nodes file"),
            // The access tokens that cloud services use as passwords have a few KiB.
            Self::Password => (Size(64 * KIB), "password file"),
        }
    }
}

/// A number of bytes that is a multiple of 1 KiB.
#[derive(Clone, Copy)]
struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            MIB.. => write!(f, "{} MiB", self.0 / MIB),
            _ => write!(f, "{} KiB", self.0 / KIB),
        }
    }
}

/// Removes a byte order mark and converts UTF-16 to UTF-8.
fn decode(bytes: Vec<u8>) -> io::Result<Vec<u8>> {
    let text = match &*bytes {
        [0xEF, 0xBB, 0xBF, rest @ ..] => return Ok(rest.to_vec()),
        [0xFF, 0xFE, rest @ ..] => String::from_utf16le(rest),
        [0xFE, 0xFF, rest @ ..] => String::from_utf16be(rest),
        _ => return Ok(bytes),
    };
    let text = text.map_err(|_| io::Error::new(io::ErrorKind::InvalidInput, INVALID_UTF16))?;
    Ok(text.into_bytes())
}

fn into_text(bytes: Vec<u8>) -> io::Result<String> {
    if bytes.contains(&0) {
        return Err(invalid_data(
            "the file is binary, or UTF-16 without a byte order mark; save it as UTF-8",
        ));
    }
    String::from_utf8(bytes).map_err(|error| {
        let valid = &error.as_bytes()[..error.utf8_error().valid_up_to()];
        let line = valid.split(|byte| *byte == b'\n').count();
        invalid_data(&format!("line {line} is not valid UTF-8; save the file as UTF-8"))
    })
}

fn invalid_data(message: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, message)
}

const INVALID_UTF16: &str =
    "the file starts with a UTF-16 byte order mark, but is not valid UTF-16; save it as UTF-8";

const KIB: u64 = 1024;
const MIB: u64 = 1024 * KIB;

#[cfg(test)]
mod tests {
    use super::*;

    const KINDS: [(FileKind, u64, &str); 4] = [
        (FileKind::Certificate, 4 << 20, "4 MiB"),
        (FileKind::Config, 1 << 20, "1 MiB"),
        (FileKind::Nodes, 64 << 10, "64 KiB"),
        (FileKind::Password, 64 << 10, "64 KiB"),
    ];

    fn utf16(text: &str, bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes).collect()
    }

    #[test]
    fn reading_stops_one_byte_after_the_limit() {
        for (kind, limit, shown) in KINDS {
            let full = kind.read_from(io::repeat(b'a').take(limit)).unwrap();
            assert_eq!(u64::try_from(full.len()), Ok(limit));
            let mut endless = io::repeat(b'a').take(u64::MAX);
            let error = kind.read_from(&mut endless).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
            assert!(error.to_string().contains(shown), "{error}");
            assert_eq!(u64::MAX - endless.limit(), limit + 1);
        }
    }

    #[test]
    fn byte_order_marks_select_the_encoding() {
        let marked = "\u{feff}p\u{e4}ss \u{1f511}";
        for (kind, ..) in KINDS {
            for bytes in
                [marked.into(), utf16(marked, u16::to_le_bytes), utf16(marked, u16::to_be_bytes)]
            {
                assert_eq!(kind.read_from(&*bytes).unwrap(), "p\u{e4}ss \u{1f511}".as_bytes());
            }
        }
    }

    #[test]
    fn passwords_lose_only_trailing_line_endings() {
        for password in [
            &b"# not a comment"[..],
            b" two  spaces\t ",
            b"\"quoted\"",
            b"two\r\nlines",
            b"\xff\x00binary",
        ] {
            for end in ["", "\n", "\r\n", "\n\n"] {
                let file = [password, end.as_bytes()].concat();
                assert_eq!(FileKind::Password.read_from(&*file).unwrap(), password);
            }
        }
        for empty in [&b""[..], b"\r\n", b"\xef\xbb\xbf\n", b"\xff\xfe", b"\xff\xfe\r\0\n\0"] {
            let error = FileKind::Password.read_from(empty).unwrap_err();
            assert_eq!(error.to_string(), "the file is empty");
        }
    }

    #[test]
    fn other_encodings_are_named() {
        let error = |bytes: Vec<u8>| decode(bytes).and_then(into_text).unwrap_err().to_string();
        assert!(error(utf16("redis://a", u16::to_le_bytes)).contains("UTF-16"));
        assert_eq!(error(b"\xff\xfeodd".into()), INVALID_UTF16);
        assert!(error(b"\xef\xbb\xbfa\nb\xe4\n".into()).starts_with("line 2 is not valid UTF-8"));
    }
}
