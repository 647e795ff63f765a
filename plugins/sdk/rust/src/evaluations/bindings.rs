//! Generated from `wit/extensions` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod extensions {
            /// Exported together with `reads` by a scheduler plugin that evaluates each node on its own. Since Orlop 0.4.0.
            ///
            /// A *position* is an index into the rows of a call, or a slot if the call was for all of them. The host can prepare one
            /// class beyond the 64 open ones, for a single call of `filter`.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod evaluations {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// The rule has failed for one node. The host ignores the call's result for it, and applies the failure policy.
                #[derive(Clone)]
                pub struct Failure {
                    /// 0 for `prepare`, whose failure concerns all nodes.
                    pub position: u32,
                    /// With the author's file and line, if they are known.
                    pub message: _rt::String,
                }
                impl ::core::fmt::Debug for Failure {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Failure")
                            .field("position", &self.position)
                            .field("message", &self.message)
                            .finish()
                    }
                }
                /// The result for a node depends on a watched object, or on its absence.
                #[derive(Clone)]
                pub struct Lookup {
                    pub position: u32,
                    /// Position in the manifest's `watches`.
                    pub watch: u32,
                    pub namespace: _rt::String,
                    /// Empty if the rule has listed the watch.
                    pub name: _rt::String,
                }
                impl ::core::fmt::Debug for Lookup {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Lookup")
                            .field("position", &self.position)
                            .field("watch", &self.watch)
                            .field("namespace", &self.namespace)
                            .field("name", &self.name)
                            .finish()
                    }
                }
                #[derive(Clone)]
                pub struct Evaluation {
                    /// After `score` and `score-raw`: one finite number for each position, which replaces the call's integer.
                    pub scores: _rt::Vec<f64>,
                    pub failures: _rt::Vec<Failure>,
                    /// Must be complete: a result without a lookup is kept when watched objects change.
                    pub lookups: _rt::Vec<Lookup>,
                    /// The rule has read the pod's name, which `prepare` did not contain. The host discards the call's result, and from
                    /// then on sends `metadata.name`.
                    pub needs_name: bool,
                }
                impl ::core::fmt::Debug for Evaluation {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Evaluation")
                            .field("scores", &self.scores)
                            .field("failures", &self.failures)
                            .field("lookups", &self.lookups)
                            .field("needs-name", &self.needs_name)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_latest_cabi<T_: Guest>() -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result0 = { T_::latest() };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let Evaluation {
                            scores: scores2,
                            failures: failures2,
                            lookups: lookups2,
                            needs_name: needs_name2,
                        } = result0;
                        let vec3 = <_ as Into<_rt::Vec<_>>>::into(scores2).into_boxed_slice();
                        let ptr3 = vec3.as_ptr().cast::<u8>();
                        let len3 = vec3.len();
                        ::core::mem::forget(vec3);
                        *ptr1.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                        *ptr1.add(0).cast::<*mut u8>() = ptr3.cast_mut();
                        let vec6 = failures2;
                        let len6 = vec6.len();
                        let layout6 = _rt::alloc::Layout::from_size_align(
                            vec6.len() * (3 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        )
                        .unwrap();
                        let (result6, _cleanup6) = wit_bindgen::rt::Cleanup::new(layout6);
                        if let Some(cleanup) = _cleanup6 {
                            cleanup.forget();
                        }
                        for (i, e) in vec6.into_iter().enumerate() {
                            let base = result6.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Failure { position: position4, message: message4 } = e;
                                *base.add(0).cast::<i32>() = _rt::as_i32(position4);
                                let vec5 = (message4.into_bytes()).into_boxed_slice();
                                let ptr5 = vec5.as_ptr().cast::<u8>();
                                let len5 = vec5.len();
                                ::core::mem::forget(vec5);
                                *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len5;
                                *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr5.cast_mut();
                            }
                        }
                        *ptr1.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len6;
                        *ptr1.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() = result6;
                        let vec10 = lookups2;
                        let len10 = vec10.len();
                        let layout10 = _rt::alloc::Layout::from_size_align(
                            vec10.len() * (8 + 4 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        )
                        .unwrap();
                        let (result10, _cleanup10) = wit_bindgen::rt::Cleanup::new(layout10);
                        if let Some(cleanup) = _cleanup10 {
                            cleanup.forget();
                        }
                        for (i, e) in vec10.into_iter().enumerate() {
                            let base = result10.add(i * (8 + 4 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Lookup {
                                    position: position7,
                                    watch: watch7,
                                    namespace: namespace7,
                                    name: name7,
                                } = e;
                                *base.add(0).cast::<i32>() = _rt::as_i32(position7);
                                *base.add(4).cast::<i32>() = _rt::as_i32(watch7);
                                let vec8 = (namespace7.into_bytes()).into_boxed_slice();
                                let ptr8 = vec8.as_ptr().cast::<u8>();
                                let len8 = vec8.len();
                                ::core::mem::forget(vec8);
                                *base.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len8;
                                *base.add(8).cast::<*mut u8>() = ptr8.cast_mut();
                                let vec9 = (name7.into_bytes()).into_boxed_slice();
                                let ptr9 = vec9.as_ptr().cast::<u8>();
                                let len9 = vec9.len();
                                ::core::mem::forget(vec9);
                                *base.add(8 + 3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len9;
                                *base.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr9.cast_mut();
                            }
                        }
                        *ptr1.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len10;
                        *ptr1.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() = result10;
                        *ptr1.add(6 * ::core::mem::size_of::<*const u8>()).cast::<u8>() = (match needs_name2 {
                            true => 1,
                            false => 0,
                        })
                            as u8;
                        ptr1
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_latest<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 8, 8);
                        let l3 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l4 = *arg0.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base7 = l3;
                        let len7 = l4;
                        for i in 0..len7 {
                            let base = base7.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l5 = *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l6 = *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l5, l6, 1);
                            }
                        }
                        _rt::cabi_dealloc(
                            base7,
                            len7 * (3 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                        let l8 = *arg0.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l9 = *arg0.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base14 = l8;
                        let len14 = l9;
                        for i in 0..len14 {
                            let base = base14.add(i * (8 + 4 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l10 = *base.add(8).cast::<*mut u8>();
                                let l11 =
                                    *base.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l10, l11, 1);
                                let l12 =
                                    *base.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l13 =
                                    *base.add(8 + 3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l12, l13, 1);
                            }
                        }
                        _rt::cabi_dealloc(
                            base14,
                            len14 * (8 + 4 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                    }
                }
                pub trait Guest {
                    /// Describes the latest call of `prepare`, `filter`, `score`, `score-raw`, `explain` or `overlay.filter`.
                    #[allow(async_fn_in_trait)]
                    fn latest() -> Evaluation;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_extensions_evaluations_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:extensions/evaluations@1.0.0#latest")] unsafe extern "C"
                        fn export_latest() -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_latest_cabi::<$ty > () } } #[unsafe (export_name =
                        "cabi_post_orlop:extensions/evaluations@1.0.0#latest")] unsafe
                        extern "C" fn _post_return_latest(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_latest::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_extensions_evaluations_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()]);
            }
        }
    }
}
mod _rt {
    #![allow(dead_code, unused_imports, clippy::all)]
    pub use alloc_crate::string::String;
    pub use alloc_crate::vec::Vec;
    #[cfg(target_arch = "wasm32")]
    pub fn run_ctors_once() {
        wit_bindgen::rt::run_ctors_once();
    }
    pub fn as_i32<T: AsI32>(t: T) -> i32 {
        t.as_i32()
    }
    pub trait AsI32 {
        fn as_i32(self) -> i32;
    }
    impl<'a, T: Copy + AsI32> AsI32 for &'a T {
        fn as_i32(self) -> i32 {
            (*self).as_i32()
        }
    }
    impl AsI32 for i32 {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for u32 {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for i16 {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for u16 {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for i8 {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for u8 {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for char {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    impl AsI32 for usize {
        #[inline]
        fn as_i32(self) -> i32 {
            self as i32
        }
    }
    pub use alloc_crate::alloc;
    pub unsafe fn cabi_dealloc(ptr: *mut u8, size: usize, align: usize) {
        if size == 0 {
            return;
        }
        unsafe {
            let layout = alloc::Layout::from_size_align_unchecked(size, align);
            alloc::dealloc(ptr, layout);
        }
    }
    extern crate alloc as alloc_crate;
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
macro_rules! __export_evaluations_impl {
    ($ty:ident) => {
        orlop_handlers::evaluations::bindings::export!($ty with_types_in
        orlop_handlers::evaluations::bindings);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::extensions::evaluations::__export_orlop_extensions_evaluations_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::extensions::evaluations);
        const _ : () = { #[cfg(target_arch = "wasm32")] #[unsafe (link_section =
        "component-type:wit-bindgen:0.61.1:orlop:sdk-evaluations:evaluations:imports and exports")]
        #[doc(hidden)] #[allow(clippy::octal_escapes)] pub static
        __WIT_BINDGEN_COMPONENT_TYPE : [u8; 383] = *
        b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\xfd\x01\x01A\x02\x01\
A\x02\x01B\x0b\x01r\x02\x08positiony\x07messages\x04\0\x07failure\x03\0\0\x01r\x04\
\x08positiony\x05watchy\x09namespaces\x04names\x04\0\x06lookup\x03\0\x02\x01pu\x01\
p\x01\x01p\x03\x01r\x04\x06scores\x04\x08failures\x05\x07lookups\x06\x0aneeds-na\
me\x7f\x04\0\x0aevaluation\x03\0\x07\x01@\0\0\x08\x04\0\x06latest\x01\x09\x04\0\"\
orlop:extensions/evaluations@1.0.0\x05\0\x04\0!orlop:sdk-evaluations/evaluations\
\x04\0\x0b\x11\x01\0\x0bevaluations\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\
\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
        };
    };
}
#[doc(inline)]
pub use __export_evaluations_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(link_section = "component-type:wit-bindgen:0.61.1:orlop:sdk-evaluations:evaluations-with-all-of-its-exports-removed:encoded world")]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 237] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07L\x01A\x02\x01A\0\x04\
\0Aorlop:sdk-evaluations/evaluations-with-all-of-its-exports-removed\x04\0\x0b1\x01\
\0+evaluations-with-all-of-its-exports-removed\x03\0\0\0G\x09producers\x01\x0cpr\
ocessed-by\x02\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
