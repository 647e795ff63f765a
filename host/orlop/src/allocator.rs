//! The memory allocator and its settings.

use std::ffi::c_uint;
use std::ptr::from_mut;

/// The C library's allocator costs a third more CPU per write, and does not return the memory that compilation briefly
/// needs. It is replaced for C code too, because it would keep the buffers of zstd.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// Uses few arenas, and returns memory that has been unused for a second to the kernel. Thread caches are small, because
/// an idle thread keeps what it has cached. `cache_oblivious` would add a page to each large allocation.
#[expect(unsafe_code, reason = "jemalloc reads a C string at this symbol, which nothing else defines")]
#[unsafe(export_name = "malloc_conf")]
static ALLOCATOR_SETTINGS: &u8 = &c"narenas:4,background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0,\
    tcache_nslots_small_max:64,tcache_nslots_large:4,cache_oblivious:false"
    .to_bytes_with_nul()[0];

/// The arena of the main thread, which always exists.
const SHARED_ARENA: c_uint = 0;

/// Makes the calling thread allocate from the same arena as all others that call this.
///
/// The threads of the async runtime replace each other's cached objects, and only an object's own arena can reuse its
/// memory. With several arenas, the one that loaded the objects at startup keeps the gaps while the others grow.
pub(crate) fn use_shared_arena() {
    // A thread that stays in its arena only uses more memory.
    let _ = replace_arena(SHARED_ARENA);
}

/// Returns the previous arena of the calling thread, or `None` if the new one does not exist.
#[expect(unsafe_code, reason = "jemalloc has only a C interface for this")]
fn replace_arena(mut arena: c_uint) -> Option<c_uint> {
    let (mut previous, mut size): (c_uint, _) = (0, size_of::<c_uint>());
    // SAFETY: `thread.arena` reads and writes one `unsigned`, and all pointers refer to live local variables.
    let error = unsafe {
        tikv_jemalloc_sys::mallctl(
            c"thread.arena".as_ptr(),
            from_mut(&mut previous).cast(),
            &raw mut size,
            from_mut(&mut arena).cast(),
            size_of::<c_uint>(),
        )
    };
    (error == 0).then_some(previous)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_moves_to_the_shared_arena() {
        assert!(replace_arena(SHARED_ARENA + 1).is_some());
        use_shared_arena();
        assert_eq!(replace_arena(SHARED_ARENA), Some(SHARED_ARENA));
        assert_eq!(replace_arena(1000), None);
    }
}
