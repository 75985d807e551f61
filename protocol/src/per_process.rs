//! A static that a forked child does not inherit.
//!
//! A child has none of its parent's other threads, so a lock that one of them held stays locked,
//! and work that one of them began never ends.

#![expect(
    unsafe_code,
    reason = "a lock around the value could itself be held at the fork"
)]

use std::sync::atomic::{AtomicPtr, Ordering};
use std::{process, ptr};

/// One value for each process, created on first use and never dropped.
pub struct PerProcess<T> {
    /// Null, or a leaked box with the id of the process that created the value.
    current: AtomicPtr<(u32, T)>,
    create: fn() -> T,
}

impl<T: Send + Sync> PerProcess<T> {
    /// Threads that race for the first use may each call `create`; one result is kept.
    pub const fn new(create: fn() -> T) -> Self {
        Self {
            current: AtomicPtr::new(ptr::null_mut()),
            create,
        }
    }

    /// This process's value. Takes no lock.
    pub fn get(&self) -> &T {
        self.of_process(process::id())
    }

    fn of_process(&self, id: u32) -> &T {
        loop {
            let seen = self.current.load(Ordering::Acquire);
            // SAFETY: a published pointer comes from a box that is never freed or written.
            if let Some((owner, value)) = unsafe { seen.as_ref() }
                && *owner == id
            {
                return value;
            }
            let new = Box::into_raw(Box::new((id, (self.create)())));
            if self
                .current
                .compare_exchange(seen, new, Ordering::AcqRel, Ordering::Acquire)
                .is_err()
            {
                // SAFETY: `new` comes from the box above, and was not published.
                drop(unsafe { Box::from_raw(new) });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use super::PerProcess;

    #[test]
    fn a_child_does_not_inherit_a_held_lock() {
        let lock = PerProcess::new(Mutex::<()>::default);
        let _held = lock.of_process(1).lock().unwrap();
        assert!(lock.of_process(1).try_lock().is_err());
        assert!(lock.of_process(2).try_lock().is_ok());
    }
}
