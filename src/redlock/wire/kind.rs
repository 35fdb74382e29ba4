//! What a lock is to the nodes: how many may have it at a time, and of how many resources it is.

use crate::redlock::util::names;

/// What a lock is to the nodes.
#[derive(Clone, Copy, Debug, Default, Eq, Hash, PartialEq)]
pub enum Kind {
    /// One holder, whose token is the key's value: what every client of this algorithm writes.
    #[default]
    Exclusive,
    /// The same, asked for by one who waits where readers may be, and asks them to let him in.
    Writing,
    /// The same for several resources at a time, all of them or none.
    Several,
    /// Any number of readers, who are in a list in the key.
    Shared,
    /// A few holders, who are in a list in the key.
    Permit,
    /// One of several locks, whichever is free: what a request may be for, and no lock on a node.
    Any,
}

impl Kind {
    /// Whether nobody else has it.
    pub fn is_exclusive(self) -> bool {
        !matches!(self, Self::Shared | Self::Permit | Self::Any)
    }

    /// Whether it is what others know too: one key with one token.
    pub fn is_plain(self) -> bool {
        matches!(self, Self::Exclusive | Self::Writing)
    }

    /// Whether whoever has it can go on as one who reads.
    pub fn can_be_shared(self) -> bool {
        self.is_plain() || self == Self::Shared
    }

    /// Has `into` be the keys of what `name` stands for, with this before and behind each.
    pub fn put(self, into: &mut Vec<u8>, before: &[u8], name: &[u8], behind: &[u8]) {
        into.clear();
        match self {
            Self::Several | Self::Any => {
                names::each(name).for_each(|name| names::push(into, &[before, name, behind]));
            }
            _ => [before, name, behind].iter().for_each(|part| into.extend_from_slice(part)),
        }
    }

    /// What `name` stands for without this one of them: nothing if it is not among them, or alone.
    pub fn others(self, name: &[u8], one: &[u8]) -> Option<Vec<u8>> {
        let place = self.each(name).position(|of| of == one)?;
        (self.each(name).count() > 1).then(|| self.without(name, Some(place)))
    }

    /// The same but for one, if there are several.
    pub fn without(self, name: &[u8], place: Option<usize>) -> Vec<u8> {
        if self != Self::Several {
            return name.into();
        }
        let mut left = Vec::new();
        let others = names::each(name).enumerate().filter(|(at, _)| Some(*at) != place);
        others.for_each(|(_, name)| names::push(&mut left, &[name]));
        left
    }

    /// The first of the [names](Self::each), by which a lock on several resources is called.
    pub fn first(self, name: &[u8]) -> &[u8] {
        self.each(name).next().unwrap_or_default()
    }

    /// The keys that `name` stands for, or the counters beside them.
    pub fn each(self, name: &[u8]) -> impl Iterator<Item = &[u8]> + Clone {
        let (one, several) = match self {
            Self::Several | Self::Any => (None, name),
            _ => (Some(name).filter(|name| !name.is_empty()), &[][..]),
        };
        one.into_iter().chain(names::each(several))
    }
}
