//! Heap storage for state that most of its owners never use.

/// A value that is allocated when it is first changed. Until then it counts as the default value.
#[derive(Debug, Default)]
pub(crate) struct Lazy<T>(Option<Box<T>>);

impl<T: Default> Lazy<T> {
    /// Returns the value if it has been allocated.
    pub(crate) fn get(&self) -> Option<&T> {
        self.0.as_deref()
    }

    /// Returns the result of `read`, or the default result if the value has not been allocated.
    pub(crate) fn read<R: Default>(&self, read: impl FnOnce(&T) -> R) -> R {
        self.get().map_or_default(read)
    }

    /// Returns the value if it has been allocated.
    pub(crate) fn get_mut(&mut self) -> Option<&mut T> {
        self.0.as_deref_mut()
    }

    /// Calls `change` with the value if it has been allocated.
    pub(crate) fn update(&mut self, change: impl FnOnce(&mut T)) {
        if let Some(value) = self.get_mut() {
            change(value);
        }
    }

    /// Returns the value if it has been allocated, or allocates it if `is_needed`.
    pub(crate) fn get_mut_if(&mut self, is_needed: bool) -> Option<&mut T> {
        if is_needed { Some(self.force()) } else { self.get_mut() }
    }

    /// Returns the value, and allocates it if necessary.
    pub(crate) fn force(&mut self) -> &mut T {
        self.0.get_or_insert_default()
    }
}
