//! Resource names.

use std::{borrow::Cow, fmt};

/// The name of a resource to lock, which can be any sequence of 1 to 4096 bytes that does not end
/// in a [reserved suffix](crate::InvalidRequest::ResourceReserved).
///
/// You rarely need to construct this type. Methods such as [`Locker::lock`](crate::Locker::lock)
/// accept strings and bytes, either borrowed or owned.
///
/// # Examples
///
/// ```
/// use quorlock::Resource;
///
/// let borrowed: Resource = "orders/42".into();
/// assert_eq!(Resource::from(format!("orders/{}", 42)), borrowed);
/// assert_eq!(borrowed.as_ref(), b"orders/42");
/// ```
#[doc(alias = "key")]
#[derive(Clone, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct Resource<'a>(Cow<'a, [u8]>);

impl<'a, T: AsRef<[u8]> + ?Sized> From<&'a T> for Resource<'a> {
    fn from(name: &'a T) -> Self {
        Self(Cow::Borrowed(name.as_ref()))
    }
}

impl From<String> for Resource<'_> {
    fn from(name: String) -> Self {
        name.into_bytes().into()
    }
}

impl From<Vec<u8>> for Resource<'_> {
    fn from(name: Vec<u8>) -> Self {
        Self(Cow::Owned(name))
    }
}

impl AsRef<[u8]> for Resource<'_> {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl fmt::Debug for Resource<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&crate::text::quoted(&self.0))
    }
}
