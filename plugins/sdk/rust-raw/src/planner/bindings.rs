//! Generated from `wit/planner` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod planner {
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod passes {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_exchange_cabi<T_: Guest>(arg0: *mut u8, arg1: usize) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::exchange(<_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                arg0.cast(),
                                len0,
                                len0,
                            )))
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result1 {
                            Ok(e) => {
                                *ptr2.add(0).cast::<u8>() = (0i32) as u8;
                                let vec3 = <_ as Into<_rt::Vec<_>>>::into(e).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr3.cast_mut();
                            }
                            Err(e) => {
                                *ptr2.add(0).cast::<u8>() = (1i32) as u8;
                                let vec4 = (e.into_bytes()).into_boxed_slice();
                                let ptr4 = vec4.as_ptr().cast::<u8>();
                                let len4 = vec4.len();
                                ::core::mem::forget(vec4);
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len4;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr4.cast_mut();
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_exchange<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {
                                let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l2 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base3 = l1;
                                let len3 = l2;
                                _rt::cabi_dealloc(base3, len3 * 1, 1);
                            }
                            _ => {
                                let l4 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l5 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l4, l5, 1);
                            }
                        }
                    }
                }
                pub trait Guest {
                    /// Handles one request of a pass. An error counts as a failure of the call.
                    #[allow(async_fn_in_trait)]
                    fn exchange(request: _rt::Vec<u8>) -> ::core::result::Result<_rt::Vec<u8>, _rt::String>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_planner_passes_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:planner/passes@1.0.0#exchange")] unsafe extern "C" fn
                        export_exchange(arg0 : * mut u8, arg1 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_exchange_cabi::<$ty >
                        (arg0, arg1) } } #[unsafe (export_name =
                        "cabi_post_orlop:planner/passes@1.0.0#exchange")] unsafe extern
                        "C" fn _post_return_exchange(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_exchange::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_planner_passes_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 3 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 3 * ::core::mem::size_of::<*const u8>()]);
            }
        }
    }
}
mod _rt {
    #![allow(dead_code, unused_imports, clippy::all)]
    #[cfg(target_arch = "wasm32")]
    pub fn run_ctors_once() {
        wit_bindgen::rt::run_ctors_once();
    }
    pub use alloc_crate::vec::Vec;
    pub unsafe fn cabi_dealloc(ptr: *mut u8, size: usize, align: usize) {
        if size == 0 {
            return;
        }
        unsafe {
            let layout = alloc::Layout::from_size_align_unchecked(size, align);
            alloc::dealloc(ptr, layout);
        }
    }
    pub use alloc_crate::string::String;
    extern crate alloc as alloc_crate;
    pub use alloc_crate::alloc;
}
/// Generates `#[unsafe(no_mangle)]` functions to export the specified type as
/// the root implementation of all generated traits.
///
/// For more information see the documentation of `wit_bindgen::generate!`.
///
/// ```rust
/// # macro_rules! export{ ($($t:tt)*) => (); }
/// # trait Guest {}
/// struct MyType;
///
/// impl Guest for MyType {
///     // ...
/// }
///
/// export!(MyType);
/// ```
#[allow(unused_macros)]
#[doc(hidden)]
#[macro_export]
macro_rules! __export_planner_impl {
    ($ty:ident) => {
        orlop_sdk::planner::bindings::export!($ty with_types_in
        orlop_sdk::planner::bindings);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::planner::passes::__export_orlop_planner_passes_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::planner::passes); const _
        : () = { #[cfg(target_arch = "wasm32")] #[unsafe (link_section =
        "component-type:wit-bindgen:0.61.1:orlop:sdk-planner:planner:imports and exports")]
        #[doc(hidden)] #[allow(clippy::octal_escapes)] pub static
        __WIT_BINDGEN_COMPONENT_TYPE : [u8; 231] = *
        b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07j\x01A\x02\x01A\x02\x01\
B\x04\x01p}\x01j\x01\0\x01s\x01@\x01\x07request\0\0\x01\x04\0\x08exchange\x01\x02\
\x04\0\x1aorlop:planner/passes@1.0.0\x05\0\x04\0\x19orlop:sdk-planner/planner\x04\
\0\x0b\x0d\x01\0\x07planner\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\x0dw\
it-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
        };
    };
}
#[doc(inline)]
pub use __export_planner_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(link_section = "component-type:wit-bindgen:0.61.1:orlop:sdk-planner:planner-with-all-of-its-exports-removed:encoded world")]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 225] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07D\x01A\x02\x01A\0\x04\
\09orlop:sdk-planner/planner-with-all-of-its-exports-removed\x04\0\x0b-\x01\0'pl\
anner-with-all-of-its-exports-removed\x03\0\0\0G\x09producers\x01\x0cprocessed-b\
y\x02\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
