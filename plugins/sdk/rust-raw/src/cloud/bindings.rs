//! Generated from `wit/cloud` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod orlop {
    pub mod cloud {
        /// Access to the provider.
        #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
        pub mod https {
            #[used]
            #[doc(hidden)]
            static __FORCE_SECTION_REF: fn() = super::super::super::__link_custom_section_describing_imports;
            use super::super::super::_rt;
            #[derive(Clone)]
            pub struct Request {
                /// `GET`, `HEAD`, `POST`, `PUT`, `PATCH` or `DELETE`.
                pub method: _rt::String,
                /// At or below one of the `endpoints`.
                pub url: _rt::String,
                /// At most 32. Headers for credentials, connection management, encodings and ranges are set by the host, and are
                /// rejected here.
                pub headers: _rt::Vec<(_rt::String, _rt::String)>,
                /// At most 1 MiB.
                pub body: _rt::Vec<u8>,
            }
            impl ::core::fmt::Debug for Request {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Request")
                        .field("method", &self.method)
                        .field("url", &self.url)
                        .field("headers", &self.headers)
                        .field("body", &self.body)
                        .finish()
                }
            }
            #[derive(Clone)]
            pub struct Response {
                pub status: u16,
                /// Names are in lower case. Cookies, and headers with `auth` or `token` in their name, are removed.
                pub headers: _rt::Vec<(_rt::String, _rt::String)>,
                /// At most 8 MiB.
                pub body: _rt::Vec<u8>,
            }
            impl ::core::fmt::Debug for Response {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Response")
                        .field("status", &self.status)
                        .field("headers", &self.headers)
                        .field("body", &self.body)
                        .finish()
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// Sends a request with the endpoint's credentials, and waits for the whole response. Any occurrence of the credentials
            /// in the response is replaced by `[redacted]`. Redirects are returned, not followed.
            ///
            /// An error means that the request is not allowed, the provider is unreachable, or a limit was exceeded. A request is
            /// limited to 30 s, and an operation to 120 s and 1,000 requests. Every request fails during `init` and `self-test`.
            #[allow(async_fn_in_trait)]
            pub fn send(request: &Request) -> ::core::result::Result<Response, _rt::String> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 6 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 6 * ::core::mem::size_of::<*const u8>()],
                    );
                    let Request { method: method0, url: url0, headers: headers0, body: body0 } = request;
                    let vec1 = method0;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let vec2 = url0;
                    let ptr2 = vec2.as_ptr().cast::<u8>();
                    let len2 = vec2.len();
                    let vec6 = headers0;
                    let len6 = vec6.len();
                    let layout6 = _rt::alloc::Layout::from_size_align(
                        vec6.len() * (4 * ::core::mem::size_of::<*const u8>()),
                        ::core::mem::size_of::<*const u8>(),
                    )
                    .unwrap();
                    let (result6, _cleanup6) = wit_bindgen::rt::Cleanup::new(layout6);
                    for (i, e) in vec6.into_iter().enumerate() {
                        let base = result6.add(i * (4 * ::core::mem::size_of::<*const u8>()));
                        {
                            let (t3_0, t3_1) = e;
                            let vec4 = t3_0;
                            let ptr4 = vec4.as_ptr().cast::<u8>();
                            let len4 = vec4.len();
                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len4;
                            *base.add(0).cast::<*mut u8>() = ptr4.cast_mut();
                            let vec5 = t3_1;
                            let ptr5 = vec5.as_ptr().cast::<u8>();
                            let len5 = vec5.len();
                            *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len5;
                            *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                ptr5.cast_mut();
                        }
                    }
                    let vec7 = body0;
                    let ptr7 = vec7.as_ptr().cast::<u8>();
                    let len7 = vec7.len();
                    let ptr8 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:cloud/https@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "send"]
                        fn wit_import9(
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                        );
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import9(
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                    ) {
                        unreachable!()
                    }
                    wit_import9(
                        ptr1.cast_mut(),
                        len1,
                        ptr2.cast_mut(),
                        len2,
                        result6,
                        len6,
                        ptr7.cast_mut(),
                        len7,
                        ptr8,
                    );
                    let l10 = i32::from(*ptr8.add(0).cast::<u8>());
                    let result27 = match l10 {
                        0 => {
                            let e = {
                                let l11 =
                                    i32::from(*ptr8.add(::core::mem::size_of::<*const u8>()).cast::<u16>());
                                let l12 =
                                    *ptr8.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l13 = *ptr8.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base20 = l12;
                                let len20 = l13;
                                let mut result20 = _rt::Vec::with_capacity(len20);
                                for i in 0..len20 {
                                    let base = base20.add(i * (4 * ::core::mem::size_of::<*const u8>()));
                                    let e20 = {
                                        let l14 = *base.add(0).cast::<*mut u8>();
                                        let l15 =
                                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                        let len16 = l15;
                                        let bytes16 = _rt::Vec::from_raw_parts(l14.cast(), len16, len16);
                                        let l17 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l18 = *base
                                            .add(3 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let len19 = l18;
                                        let bytes19 = _rt::Vec::from_raw_parts(l17.cast(), len19, len19);
                                        (_rt::string_lift(bytes16), _rt::string_lift(bytes19))
                                    };
                                    result20.push(e20);
                                }
                                _rt::cabi_dealloc(
                                    base20,
                                    len20 * (4 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                                let l21 =
                                    *ptr8.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l22 = *ptr8.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let len23 = l22;
                                Response {
                                    status: l11 as u16,
                                    headers: result20,
                                    body: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        l21.cast(),
                                        len23,
                                        len23,
                                    )),
                                }
                            };
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l24 = *ptr8.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l25 = *ptr8.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let len26 = l25;
                                let bytes26 = _rt::Vec::from_raw_parts(l24.cast(), len26, len26);
                                _rt::string_lift(bytes26)
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result27
                }
            }
        }
    }
}
#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod cloud {
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod provider {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_perform_cabi<T_: Guest>(arg0: *mut u8, arg1: usize) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::perform(<_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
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
                pub unsafe fn __post_return_perform<T_: Guest>(arg0: *mut u8) {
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
                    /// Performs one operation. The request and the response are JSON, as described above. Ignore unknown fields.
                    ///
                    /// Return an error only for a request that cannot be parsed. It counts as a failure of the call.
                    #[allow(async_fn_in_trait)]
                    fn perform(request: _rt::Vec<u8>) -> ::core::result::Result<_rt::Vec<u8>, _rt::String>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_cloud_provider_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:cloud/provider@1.0.0#perform")] unsafe extern "C" fn
                        export_perform(arg0 : * mut u8, arg1 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_perform_cabi::<$ty > (arg0,
                        arg1) } } #[unsafe (export_name =
                        "cabi_post_orlop:cloud/provider@1.0.0#perform")] unsafe extern
                        "C" fn _post_return_perform(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_perform::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_cloud_provider_1_0_0_cabi;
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
    pub use alloc_crate::alloc;
    pub use alloc_crate::string::String;
    pub use alloc_crate::vec::Vec;
    pub unsafe fn string_lift(bytes: Vec<u8>) -> String {
        if cfg!(debug_assertions) {
            String::from_utf8(bytes).unwrap()
        } else {
            unsafe { String::from_utf8_unchecked(bytes) }
        }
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
    pub unsafe fn invalid_enum_discriminant<T>() -> T {
        if cfg!(debug_assertions) {
            panic!("invalid enum discriminant")
        } else {
            unsafe { core::hint::unreachable_unchecked() }
        }
    }
    #[cfg(target_arch = "wasm32")]
    pub fn run_ctors_once() {
        wit_bindgen::rt::run_ctors_once();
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
macro_rules! __export_cloud_impl {
    ($ty:ident) => {
        orlop_sdk::cloud::bindings::export!($ty with_types_in
        orlop_sdk::cloud::bindings);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::cloud::provider::__export_orlop_cloud_provider_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::cloud::provider); const _
        : () = { #[cfg(target_arch = "wasm32")] #[unsafe (link_section =
        "component-type:wit-bindgen:0.61.1:orlop:sdk-cloud:cloud:imports and exports")]
        #[doc(hidden)] #[allow(clippy::octal_escapes)] pub static
        __WIT_BINDGEN_COMPONENT_TYPE : [u8; 380] = *
        b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\x80\x02\x01A\x02\x01\
A\x04\x01B\x0a\x01o\x02ss\x01p\0\x01p}\x01r\x04\x06methods\x03urls\x07headers\x01\
\x04body\x02\x04\0\x07request\x03\0\x03\x01r\x03\x06status{\x07headers\x01\x04bo\
dy\x02\x04\0\x08response\x03\0\x05\x01j\x01\x06\x01s\x01@\x01\x07request\x04\0\x07\
\x04\0\x04send\x01\x08\x03\0\x17orlop:cloud/https@1.0.0\x05\0\x01B\x04\x01p}\x01\
j\x01\0\x01s\x01@\x01\x07request\0\0\x01\x04\0\x07perform\x01\x02\x04\0\x1aorlop\
:cloud/provider@1.0.0\x05\x01\x04\0\x15orlop:sdk-cloud/cloud\x04\0\x0b\x0b\x01\0\
\x05cloud\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\x0dwit-component\x070.\
258.3\x10wit-bindgen-rust\x060.61.1";
        };
    };
}
#[doc(inline)]
pub use __export_cloud_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(link_section = "component-type:wit-bindgen:0.61.1:orlop:sdk-cloud:cloud-with-all-of-its-exports-removed:encoded world")]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 375] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\xdb\x01\x01A\x02\x01\
A\x02\x01B\x0a\x01o\x02ss\x01p\0\x01p}\x01r\x04\x06methods\x03urls\x07headers\x01\
\x04body\x02\x04\0\x07request\x03\0\x03\x01r\x03\x06status{\x07headers\x01\x04bo\
dy\x02\x04\0\x08response\x03\0\x05\x01j\x01\x06\x01s\x01@\x01\x07request\x04\0\x07\
\x04\0\x04send\x01\x08\x03\0\x17orlop:cloud/https@1.0.0\x05\0\x04\05orlop:sdk-cl\
oud/cloud-with-all-of-its-exports-removed\x04\0\x0b+\x01\0%cloud-with-all-of-its\
-exports-removed\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\x0dwit-componen\
t\x070.258.3\x10wit-bindgen-rust\x060.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
