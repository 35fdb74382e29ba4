//! The `CLIENT TRACKING` state of one connection.

/// A command that changes the `CLIENT TRACKING` state of a connection.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Track {
    /// `CLIENT TRACKING ON OPTIN`, which tracks only the keys of a command that follows
    /// `CLIENT CACHING YES`.
    OptIn,
    /// `CLIENT CACHING YES`.
    Next,
    /// `CLIENT TRACKING OFF`.
    Off,
}

impl Track {
    /// Parses a tracking command, or returns `None` if `args` is another command.
    pub fn try_parse(args: &[&[u8]]) -> Option<Self> {
        Some(match *args {
            [b"CLIENT", b"CACHING", b"YES"] => Self::Next,
            [b"CLIENT", b"TRACKING", b"OFF"] => Self::Off,
            [b"CLIENT", b"TRACKING", b"ON", b"OPTIN"] => Self::OptIn,
            _ => return None,
        })
    }
}

/// The `CLIENT TRACKING` state of one connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Tracking {
    is_on: bool,
    /// Whether the previous command was `CLIENT CACHING YES`.
    next: bool,
}

impl Tracking {
    /// Applies `command` and returns the reply, which may be an error.
    pub fn apply(&mut self, command: Track) -> &'static [u8] {
        match command {
            Track::Next if !self.is_on => return b"-ERR tracking is off\r\n",
            Track::Next => self.next = true,
            Track::OptIn | Track::Off => self.is_on = command == Track::OptIn,
        }
        b"+OK\r\n"
    }

    #[cfg(feature = "internals")]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Returns `true` if the keys of the next command are tracked. Call this once before each
    /// command, because it consumes a pending `CLIENT CACHING YES`.
    pub fn tracks_next_command(&mut self) -> bool {
        std::mem::take(&mut self.next)
    }
}
