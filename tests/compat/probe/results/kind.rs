//! The lock kinds whose results are compared.

use quorlock::{Fencing, LockRequest, Locker};

/// The number of permits and slots.
const CAPACITY: u32 = 2;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Kind {
    Exclusive,
    Fenced,
    OneRoundTrip,
    Reader,
    FencedReader,
    /// A writer that has become a reader.
    Downgraded,
    Permit,
    Slot,
    Multi,
}

impl Kind {
    pub const ALL: [Self; 9] = [
        Self::Exclusive,
        Self::Fenced,
        Self::OneRoundTrip,
        Self::Reader,
        Self::FencedReader,
        Self::Downgraded,
        Self::Permit,
        Self::Slot,
        Self::Multi,
    ];

    /// Returns a number of guards that takes all permits or slots, or lets readers share an entry.
    pub fn several(self) -> u32 {
        if self == Self::Reader { 4 } else { CAPACITY }
    }

    /// Returns the request for guard number `index`. Guards that exclude each other get different
    /// resources.
    pub fn request(self, locker: &Locker, name: &str, index: u32) -> LockRequest<'static, Locker> {
        let own = format!("{name}.{index}");
        let request = match self {
            Self::Exclusive | Self::Fenced | Self::OneRoundTrip => locker.lock(own),
            Self::Reader | Self::FencedReader | Self::Downgraded => {
                locker.lock(name.to_owned()).shared()
            }
            Self::Permit => locker.semaphore(name.to_owned(), CAPACITY),
            Self::Slot => locker.slots(name, CAPACITY),
            Self::Multi => locker.lock_all([format!("{own}b"), own]),
        };
        request.fencing(match self {
            Self::Fenced | Self::FencedReader => Fencing::Confirmed,
            Self::OneRoundTrip => Fencing::OneRoundTrip,
            _ => Fencing::Off,
        })
    }
}
