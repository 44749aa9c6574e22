//! Which process this is: a forked child has its parent's memory and connections, and must not use
//! them.

#![cfg_attr(not(feature = "blocking"), allow(unreachable_pub))]

#[cfg(target_os = "linux")]
pub use linux::id;
#[cfg(not(target_os = "linux"))]
pub use std::process::id;

#[cfg(target_os = "linux")]
mod linux {
    use std::{
        ptr::null_mut,
        sync::{
            LazyLock,
            atomic::{AtomicU32, Ordering},
        },
    };

    use rustix::mm::{Advice, MapFlags, ProtFlags, madvise, mmap_anonymous};

    /// The id of this process, mostly without a system call: each lock asks for it three times.
    /// On a virtual machine those calls cost a tenth of the throughput on Redis.
    pub fn id() -> u32 {
        static KNOWN: LazyLock<Option<&AtomicU32>> = LazyLock::new(forgotten_in_a_child);
        let Some(known) = *KNOWN else {
            return std::process::id();
        };
        match known.load(Ordering::Relaxed) {
            0 => {
                let id = std::process::id();
                known.store(id, Ordering::Relaxed);
                id
            }
            id => id,
        }
    }

    /// A number that the kernel sets to 0 in every forked child; nothing before Linux 4.14.
    #[allow(unsafe_code)] // only the kernel does that, and only to memory that is not Rust's
    fn forgotten_in_a_child() -> Option<&'static AtomicU32> {
        let (length, access) = (size_of::<AtomicU32>(), ProtFlags::READ | ProtFlags::WRITE);
        // SAFETY: the mapping is new, and where the kernel wants it.
        let page = unsafe { mmap_anonymous(null_mut(), length, access, MapFlags::PRIVATE) }.ok()?;
        // SAFETY: nobody else knows of it, and it is empty anyway.
        let advise = |advice| unsafe { madvise(page, length, advice) };
        // Only files can do this. Who agrees to it, as old emulators do, ignores the other too.
        if advise(Advice::LinuxRemove).is_ok() {
            return None;
        }
        advise(Advice::LinuxWipeOnFork).ok()?;
        // SAFETY: it begins a page, is never unmapped, and all zeros are a number.
        Some(unsafe { &*page.cast::<AtomicU32>() })
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn it_is_what_the_system_says() {
        assert_eq!(super::id(), std::process::id());
        assert_eq!(super::id(), std::process::id());
    }
}
