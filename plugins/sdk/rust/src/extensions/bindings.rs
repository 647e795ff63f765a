//! Generated from `wit/extensions` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod orlop {
    pub mod extensions {
        /// The plugin's own metrics. A plugin imports this interface.
        #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
        pub mod metrics {
            #[used]
            #[doc(hidden)]
            static __FORCE_SECTION_REF: fn() = super::super::super::__link_custom_section_describing_imports;
            use super::super::super::_rt;
            #[allow(unused_unsafe, clippy::all)]
            /// Adds `value` to a counter, or sets a gauge.
            ///
            /// `name` must be in the manifest's `metrics`, and `labels` has one value of at most 253 bytes for each of its labels.
            /// `value` must be finite, and not negative for a counter. A sample that breaks these rules, or that follows the first
            /// 1,000 of a call, is dropped with a warning in the plugin's log. The samples of shadows, probes and failed calls are
            /// discarded.
            #[allow(async_fn_in_trait)]
            pub fn observe(name: &str, labels: &[_rt::String], value: f64) -> () {
                unsafe {
                    let vec0 = name;
                    let ptr0 = vec0.as_ptr().cast::<u8>();
                    let len0 = vec0.len();
                    let vec2 = labels;
                    let len2 = vec2.len();
                    let layout2 = _rt::alloc::Layout::from_size_align(
                        vec2.len() * (2 * ::core::mem::size_of::<*const u8>()),
                        ::core::mem::size_of::<*const u8>(),
                    )
                    .unwrap();
                    let (result2, _cleanup2) = wit_bindgen::rt::Cleanup::new(layout2);
                    for (i, e) in vec2.into_iter().enumerate() {
                        let base = result2.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                        {
                            let vec1 = e;
                            let ptr1 = vec1.as_ptr().cast::<u8>();
                            let len1 = vec1.len();
                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len1;
                            *base.add(0).cast::<*mut u8>() = ptr1.cast_mut();
                        }
                    }
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:extensions/metrics@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "observe"]
                        fn wit_import3(_: *mut u8, _: usize, _: *mut u8, _: usize, _: f64);
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import3(_: *mut u8, _: usize, _: *mut u8, _: usize, _: f64) {
                        unreachable!()
                    }
                    wit_import3(ptr0.cast_mut(), len0, result2, len2, _rt::as_f64(&value));
                }
            }
        }
    }
}
#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod extensions {
            /// Generates the manifest from declarations in the plugin's code. An SDK exports this interface.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod description {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_describe_cabi<T_: Guest>() -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result0 = { T_::describe() };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result0 {
                            Ok(e) => {
                                *ptr1.add(0).cast::<u8>() = (0i32) as u8;
                                let vec2 = (e.into_bytes()).into_boxed_slice();
                                let ptr2 = vec2.as_ptr().cast::<u8>();
                                let len2 = vec2.len();
                                ::core::mem::forget(vec2);
                                *ptr1.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len2;
                                *ptr1.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr2.cast_mut();
                            }
                            Err(e) => {
                                *ptr1.add(0).cast::<u8>() = (1i32) as u8;
                                let vec3 = (e.into_bytes()).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr1.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                                *ptr1.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr3.cast_mut();
                            }
                        };
                        ptr1
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_describe<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {
                                let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l2 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l1, l2, 1);
                            }
                            _ => {
                                let l3 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l4 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l3, l4, 1);
                            }
                        }
                    }
                }
                pub trait Guest {
                    /// Returns the manifest as JSON. `orlop plugin build` calls this instead of `lifecycle.init`, and adds the result to
                    /// the module. A cluster never calls it.
                    #[allow(async_fn_in_trait)]
                    fn describe() -> ::core::result::Result<_rt::String, _rt::String>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_extensions_description_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:extensions/description@1.0.0#describe")] unsafe extern "C"
                        fn export_describe() -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_describe_cabi::<$ty > () } } #[unsafe (export_name =
                        "cabi_post_orlop:extensions/description@1.0.0#describe")] unsafe
                        extern "C" fn _post_return_describe(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_describe::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_extensions_description_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 3 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 3 * ::core::mem::size_of::<*const u8>()]);
            }
            /// Exported by a scheduler plugin whose filter and score are pure functions of one pod, one node and the watched objects.
            /// The host then calls it for only one of the pods and nodes that agree in everything that it has read.
            ///
            /// It has no effect with `onlyChangedColumns`, or with the plugin's own `normalize`.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod reads {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_paths_cabi<T_: Guest>(arg0: i32) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result0 = { T_::paths(arg0 as u32) };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec4 = result0;
                        let len4 = vec4.len();
                        let layout4 = _rt::alloc::Layout::from_size_align(
                            vec4.len() * (2 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        )
                        .unwrap();
                        let (result4, _cleanup4) = wit_bindgen::rt::Cleanup::new(layout4);
                        if let Some(cleanup) = _cleanup4 {
                            cleanup.forget();
                        }
                        for (i, e) in vec4.into_iter().enumerate() {
                            let base = result4.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let vec3 = e;
                                let len3 = vec3.len();
                                let layout3 = _rt::alloc::Layout::from_size_align(
                                    vec3.len() * (2 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                )
                                .unwrap();
                                let (result3, _cleanup3) = wit_bindgen::rt::Cleanup::new(layout3);
                                if let Some(cleanup) = _cleanup3 {
                                    cleanup.forget();
                                }
                                for (i, e) in vec3.into_iter().enumerate() {
                                    let base = result3.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let vec2 = (e.into_bytes()).into_boxed_slice();
                                        let ptr2 = vec2.as_ptr().cast::<u8>();
                                        let len2 = vec2.len();
                                        ::core::mem::forget(vec2);
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len2;
                                        *base.add(0).cast::<*mut u8>() = ptr2.cast_mut();
                                    }
                                }
                                *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                                *base.add(0).cast::<*mut u8>() = result3;
                            }
                        }
                        *ptr1.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len4;
                        *ptr1.add(0).cast::<*mut u8>() = result4;
                        ptr1
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_paths<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base7 = l0;
                        let len7 = l1;
                        for i in 0..len7 {
                            let base = base7.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l2 = *base.add(0).cast::<*mut u8>();
                                let l3 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base6 = l2;
                                let len6 = l3;
                                for i in 0..len6 {
                                    let base = base6.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let l4 = *base.add(0).cast::<*mut u8>();
                                        let l5 =
                                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                        _rt::cabi_dealloc(l4, l5, 1);
                                    }
                                }
                                _rt::cabi_dealloc(
                                    base6,
                                    len6 * (2 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                            }
                        }
                        _rt::cabi_dealloc(
                            base7,
                            len7 * (2 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                    }
                }
                pub trait Guest {
                    /// Returns everything that `prepare` and all later calls for a class have read. Returning more only costs speed.
                    ///
                    /// A path starts with `pod` or `node`, and covers everything below its last key.
                    ///
                    /// - The keys of a pod are those of the JSON in `prepare`. The last key `""` stands for testing whether an object
                    ///   exists or is empty.
                    /// - A node has `name`, `unschedulable`, `taints`, `allocatable`, `requested`, `pods`, and `labels` with their keys.
                    #[allow(async_fn_in_trait)]
                    fn paths(class: u32) -> _rt::Vec<_rt::Vec<_rt::String>>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_extensions_reads_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:extensions/reads@1.0.0#paths")] unsafe extern "C" fn
                        export_paths(arg0 : i32,) -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_paths_cabi::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:extensions/reads@1.0.0#paths")] unsafe extern
                        "C" fn _post_return_paths(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_paths::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_extensions_reads_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 2 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 2 * ::core::mem::size_of::<*const u8>()]);
            }
        }
    }
}
mod _rt {
    #![allow(dead_code, unused_imports, clippy::all)]
    pub use alloc_crate::alloc;
    pub use alloc_crate::string::String;
    pub fn as_f64<T: AsF64>(t: T) -> f64 {
        t.as_f64()
    }
    pub trait AsF64 {
        fn as_f64(self) -> f64;
    }
    impl<'a, T: Copy + AsF64> AsF64 for &'a T {
        fn as_f64(self) -> f64 {
            (*self).as_f64()
        }
    }
    impl AsF64 for f64 {
        #[inline]
        fn as_f64(self) -> f64 {
            self as f64
        }
    }
    #[cfg(target_arch = "wasm32")]
    pub fn run_ctors_once() {
        wit_bindgen::rt::run_ctors_once();
    }
    pub unsafe fn cabi_dealloc(ptr: *mut u8, size: usize, align: usize) {
        if size == 0 {
            return;
        }
        unsafe {
            let layout = alloc::Layout::from_size_align_unchecked(size, align);
            alloc::dealloc(ptr, layout);
        }
    }
    pub use alloc_crate::vec::Vec;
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
macro_rules! __export_extensions_impl {
    ($ty:ident) => {
        orlop_handlers::extensions::bindings::export!($ty with_types_in
        orlop_handlers::extensions::bindings);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::extensions::description::__export_orlop_extensions_description_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::extensions::description);
        $($path_to_types_root)*::
        exports::orlop::extensions::reads::__export_orlop_extensions_reads_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::extensions::reads); const
        _ : () = { #[cfg(target_arch = "wasm32")] #[unsafe (link_section =
        "component-type:wit-bindgen:0.61.1:orlop:sdk-extensions:extensions:imports and exports")]
        #[doc(hidden)] #[allow(clippy::octal_escapes)] pub static
        __WIT_BINDGEN_COMPONENT_TYPE : [u8; 380] = *
        b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\xfb\x01\x01A\x02\x01\
A\x06\x01B\x03\x01ps\x01@\x03\x04names\x06labels\0\x05valueu\x01\0\x04\0\x07obse\
rve\x01\x01\x03\0\x1eorlop:extensions/metrics@1.0.0\x05\0\x01B\x03\x01j\x01s\x01\
s\x01@\0\0\0\x04\0\x08describe\x01\x01\x04\0\"orlop:extensions/description@1.0.0\
\x05\x01\x01B\x04\x01ps\x01p\0\x01@\x01\x05classy\0\x01\x04\0\x05paths\x01\x02\x04\
\0\x1corlop:extensions/reads@1.0.0\x05\x02\x04\0\x1forlop:sdk-extensions/extensi\
ons\x04\0\x0b\x10\x01\0\x0aextensions\x03\0\0\0G\x09producers\x01\x0cprocessed-b\
y\x02\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
        };
    };
}
#[doc(inline)]
pub use __export_extensions_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(link_section = "component-type:wit-bindgen:0.61.1:orlop:sdk-extensions:extensions-with-all-of-its-exports-removed:encoded world")]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 314] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\x99\x01\x01A\x02\x01\
A\x02\x01B\x03\x01ps\x01@\x03\x04names\x06labels\0\x05valueu\x01\0\x04\0\x07obse\
rve\x01\x01\x03\0\x1eorlop:extensions/metrics@1.0.0\x05\0\x04\0?orlop:sdk-extens\
ions/extensions-with-all-of-its-exports-removed\x04\0\x0b0\x01\0*extensions-with\
-all-of-its-exports-removed\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\x0dw\
it-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
