//! Generated from `wit/handler` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod orlop {
    pub mod handler {
        #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
        pub mod steps {
            #[used]
            #[doc(hidden)]
            static __FORCE_SECTION_REF: fn() = super::super::super::__link_custom_section_describing_imports;
            use super::super::super::_rt;
            /// The JSON of a Kubernetes object, or of a patch.
            pub type Json = _rt::Vec<u8>;
            /// Names an object. `namespace` is empty if it is cluster-scoped.
            #[derive(Clone)]
            pub struct Target {
                pub api_version: _rt::String,
                /// The plural name, such as `deployments`.
                pub plural: _rt::String,
                pub namespace: _rt::String,
                pub name: _rt::String,
            }
            impl ::core::fmt::Debug for Target {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Target")
                        .field("api-version", &self.api_version)
                        .field("plural", &self.plural)
                        .field("namespace", &self.namespace)
                        .field("name", &self.name)
                        .finish()
                }
            }
            #[derive(Clone)]
            pub struct IndexKey {
                /// One of the `indexes` in the manifest.
                pub path: _rt::String,
                pub value: _rt::String,
            }
            impl ::core::fmt::Debug for IndexKey {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("IndexKey").field("path", &self.path).field("value", &self.value).finish()
                }
            }
            #[derive(Clone)]
            pub struct Selection {
                pub api_version: _rt::String,
                pub plural: _rt::String,
                /// Empty for all namespaces.
                pub namespace: _rt::String,
                /// In the syntax of `kubectl -l`.
                pub label_selector: _rt::String,
                pub index: ::core::option::Option<IndexKey>,
            }
            impl ::core::fmt::Debug for Selection {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Selection")
                        .field("api-version", &self.api_version)
                        .field("plural", &self.plural)
                        .field("namespace", &self.namespace)
                        .field("label-selector", &self.label_selector)
                        .field("index", &self.index)
                        .finish()
                }
            }
            #[repr(u8)]
            #[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
            pub enum Verb {
                Create,
                Apply,
                MergePatch,
                StrategicMergePatch,
                JsonPatch,
            }
            impl ::core::fmt::Debug for Verb {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    match self {
                        Verb::Create => f.debug_tuple("Verb::Create").finish(),
                        Verb::Apply => f.debug_tuple("Verb::Apply").finish(),
                        Verb::MergePatch => f.debug_tuple("Verb::MergePatch").finish(),
                        Verb::StrategicMergePatch => f.debug_tuple("Verb::StrategicMergePatch").finish(),
                        Verb::JsonPatch => f.debug_tuple("Verb::JsonPatch").finish(),
                    }
                }
            }
            impl Verb {
                #[doc(hidden)]
                pub unsafe fn _lift(val: u8) -> Verb {
                    if !cfg!(debug_assertions) {
                        return unsafe { ::core::mem::transmute(val) };
                    }
                    match val {
                        0 => Verb::Create,
                        1 => Verb::Apply,
                        2 => Verb::MergePatch,
                        3 => Verb::StrategicMergePatch,
                        4 => Verb::JsonPatch,
                        _ => panic!("invalid enum discriminant"),
                    }
                }
            }
            #[repr(u8)]
            #[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
            pub enum Propagation {
                Background,
                Foreground,
                Orphan,
            }
            impl ::core::fmt::Debug for Propagation {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    match self {
                        Propagation::Background => f.debug_tuple("Propagation::Background").finish(),
                        Propagation::Foreground => f.debug_tuple("Propagation::Foreground").finish(),
                        Propagation::Orphan => f.debug_tuple("Propagation::Orphan").finish(),
                    }
                }
            }
            impl Propagation {
                #[doc(hidden)]
                pub unsafe fn _lift(val: u8) -> Propagation {
                    if !cfg!(debug_assertions) {
                        return unsafe { ::core::mem::transmute(val) };
                    }
                    match val {
                        0 => Propagation::Background,
                        1 => Propagation::Foreground,
                        2 => Propagation::Orphan,
                        _ => panic!("invalid enum discriminant"),
                    }
                }
            }
            #[derive(Clone)]
            pub struct Header {
                pub name: _rt::String,
                pub value: _rt::String,
            }
            impl ::core::fmt::Debug for Header {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Header").field("name", &self.name).field("value", &self.value).finish()
                }
            }
            #[derive(Clone)]
            pub struct Request {
                pub endpoint: _rt::String,
                pub method: _rt::String,
                /// A path to append to the endpoint's URL, or an absolute URL at or below it.
                pub url: _rt::String,
                pub headers: _rt::Vec<Header>,
                pub body: _rt::Vec<u8>,
            }
            impl ::core::fmt::Debug for Request {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Request")
                        .field("endpoint", &self.endpoint)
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
                /// The names are in lower case.
                pub headers: _rt::Vec<Header>,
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
            #[derive(Clone)]
            pub struct Image {
                pub digest: _rt::String,
                /// Whether one of the given keys has signed it.
                pub verified: bool,
            }
            impl ::core::fmt::Debug for Image {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Image")
                        .field("digest", &self.digest)
                        .field("verified", &self.verified)
                        .finish()
                }
            }
            /// The fields of the API server's `Status`. `code` is 0 if no response arrived, and the write may then have been stored.
            #[derive(Clone)]
            pub struct Rejection {
                pub code: u16,
                pub reason: _rt::String,
                pub message: _rt::String,
            }
            impl ::core::fmt::Debug for Rejection {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    f.debug_struct("Rejection")
                        .field("code", &self.code)
                        .field("reason", &self.reason)
                        .field("message", &self.message)
                        .finish()
                }
            }
            #[derive(Clone)]
            pub enum StepError {
                /// A write was rejected.
                Rejected(Rejection),
                /// Any other step has no result.
                Failed(_rt::String),
                /// The host has ended this run, and performs no further step. Return at once, with the status so far.
                Interrupted,
            }
            impl ::core::fmt::Debug for StepError {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    match self {
                        StepError::Rejected(e) => f.debug_tuple("StepError::Rejected").field(e).finish(),
                        StepError::Failed(e) => f.debug_tuple("StepError::Failed").field(e).finish(),
                        StepError::Interrupted => f.debug_tuple("StepError::Interrupted").finish(),
                    }
                }
            }
            impl ::core::fmt::Display for StepError {
                fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                    write!(f, "{:?}", self)
                }
            }
            impl ::core::error::Error for StepError {}
            #[allow(unused_unsafe, clippy::all)]
            #[allow(async_fn_in_trait)]
            pub fn get_object(
                target: &Target,
            ) -> ::core::result::Result<::core::option::Option<Json>, StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let Target {
                        api_version: api_version0,
                        plural: plural0,
                        namespace: namespace0,
                        name: name0,
                    } = target;
                    let vec1 = api_version0;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let vec2 = plural0;
                    let ptr2 = vec2.as_ptr().cast::<u8>();
                    let len2 = vec2.len();
                    let vec3 = namespace0;
                    let ptr3 = vec3.as_ptr().cast::<u8>();
                    let len3 = vec3.len();
                    let vec4 = name0;
                    let ptr4 = vec4.as_ptr().cast::<u8>();
                    let len4 = vec4.len();
                    let ptr5 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "get-object"]
                        fn wit_import6(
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
                    unsafe extern "C" fn wit_import6(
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
                    wit_import6(
                        ptr1.cast_mut(),
                        len1,
                        ptr2.cast_mut(),
                        len2,
                        ptr3.cast_mut(),
                        len3,
                        ptr4.cast_mut(),
                        len4,
                        ptr5,
                    );
                    let l7 = i32::from(*ptr5.add(0).cast::<u8>());
                    let result24 = match l7 {
                        0 => {
                            let e = {
                                let l8 =
                                    i32::from(*ptr5.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                match l8 {
                                    0 => None,
                                    1 => {
                                        let e = {
                                            let l9 = *ptr5
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l10 = *ptr5
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len11 = l10;
                                            <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                                l9.cast(),
                                                len11,
                                                len11,
                                            ))
                                        };
                                        Some(e)
                                    }
                                    _ => _rt::invalid_enum_discriminant(),
                                }
                            };
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l12 =
                                    i32::from(*ptr5.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v23 = match l12 {
                                    0 => {
                                        let e23 = {
                                            let l13 = i32::from(
                                                *ptr5
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l14 = *ptr5
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l15 = *ptr5
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len16 = l15;
                                            let bytes16 = _rt::Vec::from_raw_parts(l14.cast(), len16, len16);
                                            let l17 = *ptr5
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l18 = *ptr5
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len19 = l18;
                                            let bytes19 = _rt::Vec::from_raw_parts(l17.cast(), len19, len19);
                                            Rejection {
                                                code: l13 as u16,
                                                reason: _rt::string_lift(bytes16),
                                                message: _rt::string_lift(bytes19),
                                            }
                                        };
                                        StepError::Rejected(e23)
                                    }
                                    1 => {
                                        let e23 = {
                                            let l20 = *ptr5
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l21 = *ptr5
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len22 = l21;
                                            let bytes22 = _rt::Vec::from_raw_parts(l20.cast(), len22, len22);
                                            _rt::string_lift(bytes22)
                                        };
                                        StepError::Failed(e23)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v23
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result24
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// The objects are sorted by namespace and name.
            #[allow(async_fn_in_trait)]
            pub fn list_objects(selection: &Selection) -> ::core::result::Result<_rt::Vec<Json>, StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let Selection {
                        api_version: api_version0,
                        plural: plural0,
                        namespace: namespace0,
                        label_selector: label_selector0,
                        index: index0,
                    } = selection;
                    let vec1 = api_version0;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let vec2 = plural0;
                    let ptr2 = vec2.as_ptr().cast::<u8>();
                    let len2 = vec2.len();
                    let vec3 = namespace0;
                    let ptr3 = vec3.as_ptr().cast::<u8>();
                    let len3 = vec3.len();
                    let vec4 = label_selector0;
                    let ptr4 = vec4.as_ptr().cast::<u8>();
                    let len4 = vec4.len();
                    let (result8_0, result8_1, result8_2, result8_3, result8_4) = match index0 {
                        Some(e) => {
                            let IndexKey { path: path5, value: value5 } = e;
                            let vec6 = path5;
                            let ptr6 = vec6.as_ptr().cast::<u8>();
                            let len6 = vec6.len();
                            let vec7 = value5;
                            let ptr7 = vec7.as_ptr().cast::<u8>();
                            let len7 = vec7.len();
                            (1i32, ptr6.cast_mut(), len6, ptr7.cast_mut(), len7)
                        }
                        None => (0i32, ::core::ptr::null_mut(), 0usize, ::core::ptr::null_mut(), 0usize),
                    };
                    let ptr9 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "list-objects"]
                        fn wit_import10(
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: i32,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                        );
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import10(
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: i32,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                    ) {
                        unreachable!()
                    }
                    wit_import10(
                        ptr1.cast_mut(),
                        len1,
                        ptr2.cast_mut(),
                        len2,
                        ptr3.cast_mut(),
                        len3,
                        ptr4.cast_mut(),
                        len4,
                        result8_0,
                        result8_1,
                        result8_2,
                        result8_3,
                        result8_4,
                        ptr9,
                    );
                    let l11 = i32::from(*ptr9.add(0).cast::<u8>());
                    let result30 = match l11 {
                        0 => {
                            let e = {
                                let l12 = *ptr9.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l13 = *ptr9.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base17 = l12;
                                let len17 = l13;
                                let mut result17 = _rt::Vec::with_capacity(len17);
                                for i in 0..len17 {
                                    let base = base17.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    let e17 = {
                                        let l14 = *base.add(0).cast::<*mut u8>();
                                        let l15 =
                                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                        let len16 = l15;
                                        <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l14.cast(),
                                            len16,
                                            len16,
                                        ))
                                    };
                                    result17.push(e17);
                                }
                                _rt::cabi_dealloc(
                                    base17,
                                    len17 * (2 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                                result17
                            };
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l18 =
                                    i32::from(*ptr9.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v29 = match l18 {
                                    0 => {
                                        let e29 = {
                                            let l19 = i32::from(
                                                *ptr9
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l20 = *ptr9
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l21 = *ptr9
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len22 = l21;
                                            let bytes22 = _rt::Vec::from_raw_parts(l20.cast(), len22, len22);
                                            let l23 = *ptr9
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l24 = *ptr9
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len25 = l24;
                                            let bytes25 = _rt::Vec::from_raw_parts(l23.cast(), len25, len25);
                                            Rejection {
                                                code: l19 as u16,
                                                reason: _rt::string_lift(bytes22),
                                                message: _rt::string_lift(bytes25),
                                            }
                                        };
                                        StepError::Rejected(e29)
                                    }
                                    1 => {
                                        let e29 = {
                                            let l26 = *ptr9
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l27 = *ptr9
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len28 = l27;
                                            let bytes28 = _rt::Vec::from_raw_parts(l26.cast(), len28, len28);
                                            _rt::string_lift(bytes28)
                                        };
                                        StepError::Failed(e29)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v29
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result30
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// Returns the stored object. A `uid` that is not empty is a precondition. `create` takes the name from the body,
            /// unless it has a subresource.
            #[allow(async_fn_in_trait)]
            pub fn write_object(
                verb: Verb,
                target: &Target,
                subresource: &str,
                uid: &str,
                body: &[u8],
            ) -> ::core::result::Result<Json, StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let Target {
                        api_version: api_version0,
                        plural: plural0,
                        namespace: namespace0,
                        name: name0,
                    } = target;
                    let vec1 = api_version0;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let vec2 = plural0;
                    let ptr2 = vec2.as_ptr().cast::<u8>();
                    let len2 = vec2.len();
                    let vec3 = namespace0;
                    let ptr3 = vec3.as_ptr().cast::<u8>();
                    let len3 = vec3.len();
                    let vec4 = name0;
                    let ptr4 = vec4.as_ptr().cast::<u8>();
                    let len4 = vec4.len();
                    let vec5 = subresource;
                    let ptr5 = vec5.as_ptr().cast::<u8>();
                    let len5 = vec5.len();
                    let vec6 = uid;
                    let ptr6 = vec6.as_ptr().cast::<u8>();
                    let len6 = vec6.len();
                    let vec7 = body;
                    let ptr7 = vec7.as_ptr().cast::<u8>();
                    let len7 = vec7.len();
                    let ptr8 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "write-object"]
                        fn wit_import9(
                            _: i32,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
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
                        _: i32,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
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
                        verb.clone() as i32,
                        ptr1.cast_mut(),
                        len1,
                        ptr2.cast_mut(),
                        len2,
                        ptr3.cast_mut(),
                        len3,
                        ptr4.cast_mut(),
                        len4,
                        ptr5.cast_mut(),
                        len5,
                        ptr6.cast_mut(),
                        len6,
                        ptr7.cast_mut(),
                        len7,
                        ptr8,
                    );
                    let l10 = i32::from(*ptr8.add(0).cast::<u8>());
                    let result26 = match l10 {
                        0 => {
                            let e = {
                                let l11 = *ptr8.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l12 = *ptr8.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let len13 = l12;
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    l11.cast(),
                                    len13,
                                    len13,
                                ))
                            };
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l14 =
                                    i32::from(*ptr8.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v25 = match l14 {
                                    0 => {
                                        let e25 = {
                                            let l15 = i32::from(
                                                *ptr8
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l16 = *ptr8
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l17 = *ptr8
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len18 = l17;
                                            let bytes18 = _rt::Vec::from_raw_parts(l16.cast(), len18, len18);
                                            let l19 = *ptr8
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l20 = *ptr8
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len21 = l20;
                                            let bytes21 = _rt::Vec::from_raw_parts(l19.cast(), len21, len21);
                                            Rejection {
                                                code: l15 as u16,
                                                reason: _rt::string_lift(bytes18),
                                                message: _rt::string_lift(bytes21),
                                            }
                                        };
                                        StepError::Rejected(e25)
                                    }
                                    1 => {
                                        let e25 = {
                                            let l22 = *ptr8
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l23 = *ptr8
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len24 = l23;
                                            let bytes24 = _rt::Vec::from_raw_parts(l22.cast(), len24, len24);
                                            _rt::string_lift(bytes24)
                                        };
                                        StepError::Failed(e25)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v25
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result26
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// Succeeds if the object does not exist.
            #[allow(async_fn_in_trait)]
            pub fn delete_object(
                target: &Target,
                uid: &str,
                propagation: Propagation,
            ) -> ::core::result::Result<(), StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let Target {
                        api_version: api_version0,
                        plural: plural0,
                        namespace: namespace0,
                        name: name0,
                    } = target;
                    let vec1 = api_version0;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let vec2 = plural0;
                    let ptr2 = vec2.as_ptr().cast::<u8>();
                    let len2 = vec2.len();
                    let vec3 = namespace0;
                    let ptr3 = vec3.as_ptr().cast::<u8>();
                    let len3 = vec3.len();
                    let vec4 = name0;
                    let ptr4 = vec4.as_ptr().cast::<u8>();
                    let len4 = vec4.len();
                    let vec5 = uid;
                    let ptr5 = vec5.as_ptr().cast::<u8>();
                    let len5 = vec5.len();
                    let ptr6 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "delete-object"]
                        fn wit_import7(
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: *mut u8,
                            _: usize,
                            _: i32,
                            _: *mut u8,
                        );
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import7(
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: i32,
                        _: *mut u8,
                    ) {
                        unreachable!()
                    }
                    wit_import7(
                        ptr1.cast_mut(),
                        len1,
                        ptr2.cast_mut(),
                        len2,
                        ptr3.cast_mut(),
                        len3,
                        ptr4.cast_mut(),
                        len4,
                        ptr5.cast_mut(),
                        len5,
                        propagation.clone() as i32,
                        ptr6,
                    );
                    let l8 = i32::from(*ptr6.add(0).cast::<u8>());
                    let result21 = match l8 {
                        0 => {
                            let e = ();
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l9 =
                                    i32::from(*ptr6.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v20 = match l9 {
                                    0 => {
                                        let e20 = {
                                            let l10 = i32::from(
                                                *ptr6
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l11 = *ptr6
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l12 = *ptr6
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len13 = l12;
                                            let bytes13 = _rt::Vec::from_raw_parts(l11.cast(), len13, len13);
                                            let l14 = *ptr6
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l15 = *ptr6
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len16 = l15;
                                            let bytes16 = _rt::Vec::from_raw_parts(l14.cast(), len16, len16);
                                            Rejection {
                                                code: l10 as u16,
                                                reason: _rt::string_lift(bytes13),
                                                message: _rt::string_lift(bytes16),
                                            }
                                        };
                                        StepError::Rejected(e20)
                                    }
                                    1 => {
                                        let e20 = {
                                            let l17 = *ptr6
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l18 = *ptr6
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len19 = l18;
                                            let bytes19 = _rt::Vec::from_raw_parts(l17.cast(), len19, len19);
                                            _rt::string_lift(bytes19)
                                        };
                                        StepError::Failed(e20)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v20
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result21
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// Returns the response, whatever its status.
            #[allow(async_fn_in_trait)]
            pub fn send_request(request: &Request) -> ::core::result::Result<Response, StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let Request {
                        endpoint: endpoint0,
                        method: method0,
                        url: url0,
                        headers: headers0,
                        body: body0,
                    } = request;
                    let vec1 = endpoint0;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let vec2 = method0;
                    let ptr2 = vec2.as_ptr().cast::<u8>();
                    let len2 = vec2.len();
                    let vec3 = url0;
                    let ptr3 = vec3.as_ptr().cast::<u8>();
                    let len3 = vec3.len();
                    let vec7 = headers0;
                    let len7 = vec7.len();
                    let layout7 = _rt::alloc::Layout::from_size_align(
                        vec7.len() * (4 * ::core::mem::size_of::<*const u8>()),
                        ::core::mem::size_of::<*const u8>(),
                    )
                    .unwrap();
                    let (result7, _cleanup7) = wit_bindgen::rt::Cleanup::new(layout7);
                    for (i, e) in vec7.into_iter().enumerate() {
                        let base = result7.add(i * (4 * ::core::mem::size_of::<*const u8>()));
                        {
                            let Header { name: name4, value: value4 } = e;
                            let vec5 = name4;
                            let ptr5 = vec5.as_ptr().cast::<u8>();
                            let len5 = vec5.len();
                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len5;
                            *base.add(0).cast::<*mut u8>() = ptr5.cast_mut();
                            let vec6 = value4;
                            let ptr6 = vec6.as_ptr().cast::<u8>();
                            let len6 = vec6.len();
                            *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len6;
                            *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                ptr6.cast_mut();
                        }
                    }
                    let vec8 = body0;
                    let ptr8 = vec8.as_ptr().cast::<u8>();
                    let len8 = vec8.len();
                    let ptr9 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "send-request"]
                        fn wit_import10(
                            _: *mut u8,
                            _: usize,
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
                    unsafe extern "C" fn wit_import10(
                        _: *mut u8,
                        _: usize,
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
                    wit_import10(
                        ptr1.cast_mut(),
                        len1,
                        ptr2.cast_mut(),
                        len2,
                        ptr3.cast_mut(),
                        len3,
                        result7,
                        len7,
                        ptr8.cast_mut(),
                        len8,
                        ptr9,
                    );
                    let l11 = i32::from(*ptr9.add(0).cast::<u8>());
                    let result37 = match l11 {
                        0 => {
                            let e = {
                                let l12 =
                                    i32::from(*ptr9.add(::core::mem::size_of::<*const u8>()).cast::<u16>());
                                let l13 =
                                    *ptr9.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l14 = *ptr9.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base21 = l13;
                                let len21 = l14;
                                let mut result21 = _rt::Vec::with_capacity(len21);
                                for i in 0..len21 {
                                    let base = base21.add(i * (4 * ::core::mem::size_of::<*const u8>()));
                                    let e21 = {
                                        let l15 = *base.add(0).cast::<*mut u8>();
                                        let l16 =
                                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                        let len17 = l16;
                                        let bytes17 = _rt::Vec::from_raw_parts(l15.cast(), len17, len17);
                                        let l18 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l19 = *base
                                            .add(3 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let len20 = l19;
                                        let bytes20 = _rt::Vec::from_raw_parts(l18.cast(), len20, len20);
                                        Header {
                                            name: _rt::string_lift(bytes17),
                                            value: _rt::string_lift(bytes20),
                                        }
                                    };
                                    result21.push(e21);
                                }
                                _rt::cabi_dealloc(
                                    base21,
                                    len21 * (4 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                                let l22 =
                                    *ptr9.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l23 = *ptr9.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let len24 = l23;
                                Response {
                                    status: l12 as u16,
                                    headers: result21,
                                    body: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        l22.cast(),
                                        len24,
                                        len24,
                                    )),
                                }
                            };
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l25 =
                                    i32::from(*ptr9.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v36 = match l25 {
                                    0 => {
                                        let e36 = {
                                            let l26 = i32::from(
                                                *ptr9
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l27 = *ptr9
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l28 = *ptr9
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len29 = l28;
                                            let bytes29 = _rt::Vec::from_raw_parts(l27.cast(), len29, len29);
                                            let l30 = *ptr9
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l31 = *ptr9
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len32 = l31;
                                            let bytes32 = _rt::Vec::from_raw_parts(l30.cast(), len32, len32);
                                            Rejection {
                                                code: l26 as u16,
                                                reason: _rt::string_lift(bytes29),
                                                message: _rt::string_lift(bytes32),
                                            }
                                        };
                                        StepError::Rejected(e36)
                                    }
                                    1 => {
                                        let e36 = {
                                            let l33 = *ptr9
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l34 = *ptr9
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len35 = l34;
                                            let bytes35 = _rt::Vec::from_raw_parts(l33.cast(), len35, len35);
                                            _rt::string_lift(bytes35)
                                        };
                                        StepError::Failed(e36)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v36
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result37
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// Resolves an image reference, and checks its signature against PEM keys.
            #[allow(async_fn_in_trait)]
            pub fn look_up_image(
                reference: &str,
                public_keys: &[_rt::String],
            ) -> ::core::result::Result<Image, StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let vec0 = reference;
                    let ptr0 = vec0.as_ptr().cast::<u8>();
                    let len0 = vec0.len();
                    let vec2 = public_keys;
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
                    let ptr3 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "look-up-image"]
                        fn wit_import4(_: *mut u8, _: usize, _: *mut u8, _: usize, _: *mut u8);
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import4(_: *mut u8, _: usize, _: *mut u8, _: usize, _: *mut u8) {
                        unreachable!()
                    }
                    wit_import4(ptr0.cast_mut(), len0, result2, len2, ptr3);
                    let l5 = i32::from(*ptr3.add(0).cast::<u8>());
                    let result22 = match l5 {
                        0 => {
                            let e = {
                                let l6 = *ptr3.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l7 = *ptr3.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let len8 = l7;
                                let bytes8 = _rt::Vec::from_raw_parts(l6.cast(), len8, len8);
                                let l9 = i32::from(
                                    *ptr3.add(3 * ::core::mem::size_of::<*const u8>()).cast::<u8>(),
                                );
                                Image { digest: _rt::string_lift(bytes8), verified: _rt::bool_lift(l9 as u8) }
                            };
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l10 =
                                    i32::from(*ptr3.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v21 = match l10 {
                                    0 => {
                                        let e21 = {
                                            let l11 = i32::from(
                                                *ptr3
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l12 = *ptr3
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l13 = *ptr3
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len14 = l13;
                                            let bytes14 = _rt::Vec::from_raw_parts(l12.cast(), len14, len14);
                                            let l15 = *ptr3
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l16 = *ptr3
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len17 = l16;
                                            let bytes17 = _rt::Vec::from_raw_parts(l15.cast(), len17, len17);
                                            Rejection {
                                                code: l11 as u16,
                                                reason: _rt::string_lift(bytes14),
                                                message: _rt::string_lift(bytes17),
                                            }
                                        };
                                        StepError::Rejected(e21)
                                    }
                                    1 => {
                                        let e21 = {
                                            let l18 = *ptr3
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l19 = *ptr3
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len20 = l19;
                                            let bytes20 = _rt::Vec::from_raw_parts(l18.cast(), len20, len20);
                                            _rt::string_lift(bytes20)
                                        };
                                        StepError::Failed(e21)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v21
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result22
                }
            }
            #[allow(unused_unsafe, clippy::all)]
            /// Records an Event about the key's object.
            #[allow(async_fn_in_trait)]
            pub fn record_event(
                warning: bool,
                reason: &str,
                message: &str,
            ) -> ::core::result::Result<(), StepError> {
                unsafe {
                    #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                    #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                    struct RetArea([::core::mem::MaybeUninit<u8>; 7 * ::core::mem::size_of::<*const u8>()]);
                    let mut ret_area = RetArea(
                        [::core::mem::MaybeUninit::uninit(); 7 * ::core::mem::size_of::<*const u8>()],
                    );
                    let vec0 = reason;
                    let ptr0 = vec0.as_ptr().cast::<u8>();
                    let len0 = vec0.len();
                    let vec1 = message;
                    let ptr1 = vec1.as_ptr().cast::<u8>();
                    let len1 = vec1.len();
                    let ptr2 = ret_area.0.as_mut_ptr().cast::<u8>();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:handler/steps@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "record-event"]
                        fn wit_import3(_: i32, _: *mut u8, _: usize, _: *mut u8, _: usize, _: *mut u8);
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import3(
                        _: i32,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                        _: usize,
                        _: *mut u8,
                    ) {
                        unreachable!()
                    }
                    wit_import3(
                        match &warning {
                            true => 1,
                            false => 0,
                        },
                        ptr0.cast_mut(),
                        len0,
                        ptr1.cast_mut(),
                        len1,
                        ptr2,
                    );
                    let l4 = i32::from(*ptr2.add(0).cast::<u8>());
                    let result17 = match l4 {
                        0 => {
                            let e = ();
                            Ok(e)
                        }
                        1 => {
                            let e = {
                                let l5 =
                                    i32::from(*ptr2.add(::core::mem::size_of::<*const u8>()).cast::<u8>());
                                let v16 = match l5 {
                                    0 => {
                                        let e16 = {
                                            let l6 = i32::from(
                                                *ptr2
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<u16>(),
                                            );
                                            let l7 = *ptr2
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l8 = *ptr2
                                                .add(4 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len9 = l8;
                                            let bytes9 = _rt::Vec::from_raw_parts(l7.cast(), len9, len9);
                                            let l10 = *ptr2
                                                .add(5 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l11 = *ptr2
                                                .add(6 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len12 = l11;
                                            let bytes12 = _rt::Vec::from_raw_parts(l10.cast(), len12, len12);
                                            Rejection {
                                                code: l6 as u16,
                                                reason: _rt::string_lift(bytes9),
                                                message: _rt::string_lift(bytes12),
                                            }
                                        };
                                        StepError::Rejected(e16)
                                    }
                                    1 => {
                                        let e16 = {
                                            let l13 = *ptr2
                                                .add(2 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l14 = *ptr2
                                                .add(3 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len15 = l14;
                                            let bytes15 = _rt::Vec::from_raw_parts(l13.cast(), len15, len15);
                                            _rt::string_lift(bytes15)
                                        };
                                        StepError::Failed(e16)
                                    }
                                    n => {
                                        debug_assert_eq!(n, 2, "invalid enum discriminant");
                                        StepError::Interrupted
                                    }
                                };
                                v16
                            };
                            Err(e)
                        }
                        _ => _rt::invalid_enum_discriminant(),
                    };
                    result17
                }
            }
        }
    }
}
#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod handler {
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod handler {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                pub type Json = super::super::super::super::orlop::handler::steps::Json;
                pub type Target = super::super::super::super::orlop::handler::steps::Target;
                /// A write that failed in the previous run.
                #[derive(Clone)]
                pub struct Failure {
                    pub op: _rt::String,
                    pub plural: _rt::String,
                    pub reason: _rt::String,
                    pub message: _rt::String,
                }
                impl ::core::fmt::Debug for Failure {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Failure")
                            .field("op", &self.op)
                            .field("plural", &self.plural)
                            .field("reason", &self.reason)
                            .field("message", &self.message)
                            .finish()
                    }
                }
                #[derive(Clone)]
                pub struct Input {
                    /// A timer has only a name.
                    pub key: Target,
                    /// Milliseconds since the Unix epoch. WASI's wall clock has the same value.
                    pub now: u64,
                    /// Absent for a timer.
                    pub object: ::core::option::Option<Json>,
                    pub children: _rt::Vec<Json>,
                    /// Whether the object is being deleted, and has the finalizer.
                    pub finalizing: bool,
                    /// The number of consecutive failures.
                    pub attempt: u32,
                    pub failure: ::core::option::Option<Failure>,
                    /// From the previous run, unless the leader has changed.
                    pub memo: ::core::option::Option<Json>,
                }
                impl ::core::fmt::Debug for Input {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Input")
                            .field("key", &self.key)
                            .field("now", &self.now)
                            .field("object", &self.object)
                            .field("children", &self.children)
                            .field("finalizing", &self.finalizing)
                            .field("attempt", &self.attempt)
                            .field("failure", &self.failure)
                            .field("memo", &self.memo)
                            .finish()
                    }
                }
                #[derive(Clone)]
                pub struct Condition {
                    /// The condition's `type`.
                    pub kind: _rt::String,
                    /// Absent for `Unknown`.
                    pub status: ::core::option::Option<bool>,
                    pub reason: _rt::String,
                    pub message: _rt::String,
                }
                impl ::core::fmt::Debug for Condition {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Condition")
                            .field("kind", &self.kind)
                            .field("status", &self.status)
                            .field("reason", &self.reason)
                            .field("message", &self.message)
                            .finish()
                    }
                }
                #[derive(Clone)]
                pub struct Outcome {
                    /// Why the run failed. `children` and `requeue-after` are then not used.
                    pub error: ::core::option::Option<_rt::String>,
                    /// All children that should exist, at most 10,000. If absent, the existing ones stay as they are.
                    pub children: ::core::option::Option<_rt::Vec<Json>>,
                    /// The fields of the object's `status` that have changed. Each replaces the whole field, and null deletes it.
                    pub status: ::core::option::Option<Json>,
                    /// At most 64. They replace those of the same `type`.
                    pub conditions: _rt::Vec<Condition>,
                    /// In milliseconds.
                    pub requeue_after: ::core::option::Option<u64>,
                    /// Any JSON of at most 64 KiB.
                    pub memo: ::core::option::Option<Json>,
                }
                impl ::core::fmt::Debug for Outcome {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Outcome")
                            .field("error", &self.error)
                            .field("children", &self.children)
                            .field("status", &self.status)
                            .field("conditions", &self.conditions)
                            .field("requeue-after", &self.requeue_after)
                            .field("memo", &self.memo)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_reconcile_cabi<T_: Guest>(arg0: *mut u8) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result42 = {
                            let l0 = *arg0.add(0).cast::<*mut u8>();
                            let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                            let len2 = l1;
                            let bytes2 = _rt::Vec::from_raw_parts(l0.cast(), len2, len2);
                            let l3 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                            let l4 = *arg0.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                            let len5 = l4;
                            let bytes5 = _rt::Vec::from_raw_parts(l3.cast(), len5, len5);
                            let l6 = *arg0.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                            let l7 = *arg0.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                            let len8 = l7;
                            let bytes8 = _rt::Vec::from_raw_parts(l6.cast(), len8, len8);
                            let l9 = *arg0.add(6 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                            let l10 = *arg0.add(7 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                            let len11 = l10;
                            let bytes11 = _rt::Vec::from_raw_parts(l9.cast(), len11, len11);
                            let l12 = *arg0.add(8 * ::core::mem::size_of::<*const u8>()).cast::<i64>();
                            let l13 = i32::from(
                                *arg0.add(8 + 8 * ::core::mem::size_of::<*const u8>()).cast::<u8>(),
                            );
                            let l17 =
                                *arg0.add(8 + 11 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                            let l18 = *arg0.add(8 + 12 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                            let base22 = l17;
                            let len22 = l18;
                            let mut result22 = _rt::Vec::with_capacity(len22);
                            for i in 0..len22 {
                                let base = base22.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                let e22 = {
                                    let l19 = *base.add(0).cast::<*mut u8>();
                                    let l20 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len21 = l20;
                                    <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        l19.cast(),
                                        len21,
                                        len21,
                                    ))
                                };
                                result22.push(e22);
                            }
                            _rt::cabi_dealloc(
                                base22,
                                len22 * (2 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let l23 = i32::from(
                                *arg0.add(8 + 13 * ::core::mem::size_of::<*const u8>()).cast::<u8>(),
                            );
                            let l24 = *arg0.add(12 + 13 * ::core::mem::size_of::<*const u8>()).cast::<i32>();
                            let l25 = i32::from(
                                *arg0.add(16 + 13 * ::core::mem::size_of::<*const u8>()).cast::<u8>(),
                            );
                            let l38 = i32::from(
                                *arg0.add(16 + 22 * ::core::mem::size_of::<*const u8>()).cast::<u8>(),
                            );
                            T_::reconcile(Input {
                                key: super::super::super::super::orlop::handler::steps::Target {
                                    api_version: _rt::string_lift(bytes2),
                                    plural: _rt::string_lift(bytes5),
                                    namespace: _rt::string_lift(bytes8),
                                    name: _rt::string_lift(bytes11),
                                },
                                now: l12 as u64,
                                object: match l13 {
                                    0 => None,
                                    1 => {
                                        let e = {
                                            let l14 = *arg0
                                                .add(8 + 9 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l15 = *arg0
                                                .add(8 + 10 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len16 = l15;
                                            <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                                l14.cast(),
                                                len16,
                                                len16,
                                            ))
                                        };
                                        Some(e)
                                    }
                                    _ => _rt::invalid_enum_discriminant(),
                                },
                                children: result22,
                                finalizing: _rt::bool_lift(l23 as u8),
                                attempt: l24 as u32,
                                failure: match l25 {
                                    0 => None,
                                    1 => {
                                        let e = {
                                            let l26 = *arg0
                                                .add(16 + 14 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l27 = *arg0
                                                .add(16 + 15 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len28 = l27;
                                            let bytes28 = _rt::Vec::from_raw_parts(l26.cast(), len28, len28);
                                            let l29 = *arg0
                                                .add(16 + 16 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l30 = *arg0
                                                .add(16 + 17 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len31 = l30;
                                            let bytes31 = _rt::Vec::from_raw_parts(l29.cast(), len31, len31);
                                            let l32 = *arg0
                                                .add(16 + 18 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l33 = *arg0
                                                .add(16 + 19 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len34 = l33;
                                            let bytes34 = _rt::Vec::from_raw_parts(l32.cast(), len34, len34);
                                            let l35 = *arg0
                                                .add(16 + 20 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l36 = *arg0
                                                .add(16 + 21 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len37 = l36;
                                            let bytes37 = _rt::Vec::from_raw_parts(l35.cast(), len37, len37);
                                            Failure {
                                                op: _rt::string_lift(bytes28),
                                                plural: _rt::string_lift(bytes31),
                                                reason: _rt::string_lift(bytes34),
                                                message: _rt::string_lift(bytes37),
                                            }
                                        };
                                        Some(e)
                                    }
                                    _ => _rt::invalid_enum_discriminant(),
                                },
                                memo: match l38 {
                                    0 => None,
                                    1 => {
                                        let e = {
                                            let l39 = *arg0
                                                .add(16 + 23 * ::core::mem::size_of::<*const u8>())
                                                .cast::<*mut u8>();
                                            let l40 = *arg0
                                                .add(16 + 24 * ::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len41 = l40;
                                            <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                                l39.cast(),
                                                len41,
                                                len41,
                                            ))
                                        };
                                        Some(e)
                                    }
                                    _ => _rt::invalid_enum_discriminant(),
                                },
                            })
                        };
                        _rt::cabi_dealloc(arg0, 24 + 24 * ::core::mem::size_of::<*const u8>(), 8);
                        let ptr43 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let Outcome {
                            error: error44,
                            children: children44,
                            status: status44,
                            conditions: conditions44,
                            requeue_after: requeue_after44,
                            memo: memo44,
                        } = result42;
                        match error44 {
                            Some(e) => {
                                *ptr43.add(0).cast::<u8>() = (1i32) as u8;
                                let vec45 = (e.into_bytes()).into_boxed_slice();
                                let ptr45 = vec45.as_ptr().cast::<u8>();
                                let len45 = vec45.len();
                                ::core::mem::forget(vec45);
                                *ptr43.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len45;
                                *ptr43.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr45.cast_mut();
                            }
                            None => {
                                *ptr43.add(0).cast::<u8>() = (0i32) as u8;
                            }
                        };
                        match children44 {
                            Some(e) => {
                                *ptr43.add(3 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (1i32) as u8;
                                let vec47 = e;
                                let len47 = vec47.len();
                                let layout47 = _rt::alloc::Layout::from_size_align(
                                    vec47.len() * (2 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                )
                                .unwrap();
                                let (result47, _cleanup47) = wit_bindgen::rt::Cleanup::new(layout47);
                                if let Some(cleanup) = _cleanup47 {
                                    cleanup.forget();
                                }
                                for (i, e) in vec47.into_iter().enumerate() {
                                    let base = result47.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let vec46 = <_ as Into<_rt::Vec<_>>>::into(e).into_boxed_slice();
                                        let ptr46 = vec46.as_ptr().cast::<u8>();
                                        let len46 = vec46.len();
                                        ::core::mem::forget(vec46);
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() =
                                            len46;
                                        *base.add(0).cast::<*mut u8>() = ptr46.cast_mut();
                                    }
                                }
                                *ptr43.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len47;
                                *ptr43.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    result47;
                            }
                            None => {
                                *ptr43.add(3 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (0i32) as u8;
                            }
                        };
                        match status44 {
                            Some(e) => {
                                *ptr43.add(6 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (1i32) as u8;
                                let vec48 = <_ as Into<_rt::Vec<_>>>::into(e).into_boxed_slice();
                                let ptr48 = vec48.as_ptr().cast::<u8>();
                                let len48 = vec48.len();
                                ::core::mem::forget(vec48);
                                *ptr43.add(8 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len48;
                                *ptr43.add(7 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr48.cast_mut();
                            }
                            None => {
                                *ptr43.add(6 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (0i32) as u8;
                            }
                        };
                        let vec53 = conditions44;
                        let len53 = vec53.len();
                        let layout53 = _rt::alloc::Layout::from_size_align(
                            vec53.len() * (7 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        )
                        .unwrap();
                        let (result53, _cleanup53) = wit_bindgen::rt::Cleanup::new(layout53);
                        if let Some(cleanup) = _cleanup53 {
                            cleanup.forget();
                        }
                        for (i, e) in vec53.into_iter().enumerate() {
                            let base = result53.add(i * (7 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Condition {
                                    kind: kind49,
                                    status: status49,
                                    reason: reason49,
                                    message: message49,
                                } = e;
                                let vec50 = (kind49.into_bytes()).into_boxed_slice();
                                let ptr50 = vec50.as_ptr().cast::<u8>();
                                let len50 = vec50.len();
                                ::core::mem::forget(vec50);
                                *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len50;
                                *base.add(0).cast::<*mut u8>() = ptr50.cast_mut();
                                match status49 {
                                    Some(e) => {
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                            (1i32) as u8;
                                        *base.add(1 + 2 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                            (match e {
                                                true => 1,
                                                false => 0,
                                            }) as u8;
                                    }
                                    None => {
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                            (0i32) as u8;
                                    }
                                };
                                let vec51 = (reason49.into_bytes()).into_boxed_slice();
                                let ptr51 = vec51.as_ptr().cast::<u8>();
                                let len51 = vec51.len();
                                ::core::mem::forget(vec51);
                                *base.add(4 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len51;
                                *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr51.cast_mut();
                                let vec52 = (message49.into_bytes()).into_boxed_slice();
                                let ptr52 = vec52.as_ptr().cast::<u8>();
                                let len52 = vec52.len();
                                ::core::mem::forget(vec52);
                                *base.add(6 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len52;
                                *base.add(5 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr52.cast_mut();
                            }
                        }
                        *ptr43.add(10 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len53;
                        *ptr43.add(9 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() = result53;
                        match requeue_after44 {
                            Some(e) => {
                                *ptr43.add(8 + 10 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (1i32) as u8;
                                *ptr43.add(16 + 10 * ::core::mem::size_of::<*const u8>()).cast::<i64>() =
                                    _rt::as_i64(e);
                            }
                            None => {
                                *ptr43.add(8 + 10 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (0i32) as u8;
                            }
                        };
                        match memo44 {
                            Some(e) => {
                                *ptr43.add(24 + 10 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (1i32) as u8;
                                let vec54 = <_ as Into<_rt::Vec<_>>>::into(e).into_boxed_slice();
                                let ptr54 = vec54.as_ptr().cast::<u8>();
                                let len54 = vec54.len();
                                ::core::mem::forget(vec54);
                                *ptr43.add(24 + 12 * ::core::mem::size_of::<*const u8>()).cast::<usize>() =
                                    len54;
                                *ptr43.add(24 + 11 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr54.cast_mut();
                            }
                            None => {
                                *ptr43.add(24 + 10 * ::core::mem::size_of::<*const u8>()).cast::<u8>() =
                                    (0i32) as u8;
                            }
                        };
                        ptr43
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_reconcile<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {}
                            _ => {
                                let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l2 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l1, l2, 1);
                            }
                        }
                        let l3 = i32::from(*arg0.add(3 * ::core::mem::size_of::<*const u8>()).cast::<u8>());
                        match l3 {
                            0 => {}
                            _ => {
                                let l4 = *arg0.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l5 = *arg0.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base9 = l4;
                                let len9 = l5;
                                for i in 0..len9 {
                                    let base = base9.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let l6 = *base.add(0).cast::<*mut u8>();
                                        let l7 =
                                            *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                        let base8 = l6;
                                        let len8 = l7;
                                        _rt::cabi_dealloc(base8, len8 * 1, 1);
                                    }
                                }
                                _rt::cabi_dealloc(
                                    base9,
                                    len9 * (2 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                            }
                        }
                        let l10 = i32::from(*arg0.add(6 * ::core::mem::size_of::<*const u8>()).cast::<u8>());
                        match l10 {
                            0 => {}
                            _ => {
                                let l11 =
                                    *arg0.add(7 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l12 = *arg0.add(8 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base13 = l11;
                                let len13 = l12;
                                _rt::cabi_dealloc(base13, len13 * 1, 1);
                            }
                        }
                        let l14 = *arg0.add(9 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l15 = *arg0.add(10 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base22 = l14;
                        let len22 = l15;
                        for i in 0..len22 {
                            let base = base22.add(i * (7 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l16 = *base.add(0).cast::<*mut u8>();
                                let l17 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l16, l17, 1);
                                let l18 =
                                    *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l19 = *base.add(4 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l18, l19, 1);
                                let l20 =
                                    *base.add(5 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l21 = *base.add(6 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l20, l21, 1);
                            }
                        }
                        _rt::cabi_dealloc(
                            base22,
                            len22 * (7 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                        let l23 =
                            i32::from(*arg0.add(24 + 10 * ::core::mem::size_of::<*const u8>()).cast::<u8>());
                        match l23 {
                            0 => {}
                            _ => {
                                let l24 = *arg0
                                    .add(24 + 11 * ::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l25 =
                                    *arg0.add(24 + 12 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base26 = l24;
                                let len26 = l25;
                                _rt::cabi_dealloc(base26, len26 * 1, 1);
                            }
                        }
                    }
                }
                pub trait Guest {
                    #[allow(async_fn_in_trait)]
                    fn reconcile(input: Input) -> Outcome;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_handler_handler_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:handler/handler@1.0.0#reconcile")] unsafe extern "C" fn
                        export_reconcile(arg0 : * mut u8,) -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_reconcile_cabi::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:handler/handler@1.0.0#reconcile")] unsafe extern
                        "C" fn _post_return_reconcile(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_reconcile::<$ty > (arg0) } }
                        };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_handler_handler_1_0_0_cabi;
                #[repr(align(8))]
                struct _RetArea(
                    [::core::mem::MaybeUninit<u8>; 32 + 12 * ::core::mem::size_of::<*const u8>()],
                );
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 32 + 12 * ::core::mem::size_of::<*const u8>()],
                );
            }
        }
    }
}
mod _rt {
    #![allow(dead_code, unused_imports, clippy::all)]
    pub use alloc_crate::string::String;
    pub use alloc_crate::vec::Vec;
    pub unsafe fn invalid_enum_discriminant<T>() -> T {
        if cfg!(debug_assertions) {
            panic!("invalid enum discriminant")
        } else {
            unsafe { core::hint::unreachable_unchecked() }
        }
    }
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
    pub use alloc_crate::alloc;
    pub unsafe fn bool_lift(val: u8) -> bool {
        if cfg!(debug_assertions) {
            match val {
                0 => false,
                1 => true,
                _ => panic!("invalid bool discriminant"),
            }
        } else {
            val != 0
        }
    }
    #[cfg(target_arch = "wasm32")]
    pub fn run_ctors_once() {
        wit_bindgen::rt::run_ctors_once();
    }
    pub fn as_i64<T: AsI64>(t: T) -> i64 {
        t.as_i64()
    }
    pub trait AsI64 {
        fn as_i64(self) -> i64;
    }
    impl<'a, T: Copy + AsI64> AsI64 for &'a T {
        fn as_i64(self) -> i64 {
            (*self).as_i64()
        }
    }
    impl AsI64 for i64 {
        #[inline]
        fn as_i64(self) -> i64 {
            self as i64
        }
    }
    impl AsI64 for u64 {
        #[inline]
        fn as_i64(self) -> i64 {
            self as i64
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
macro_rules! __export_steps_impl {
    ($ty:ident) => {
        orlop_handlers::steps::bindings::export!($ty with_types_in
        orlop_handlers::steps::bindings);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::handler::handler::__export_orlop_handler_handler_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::handler::handler); const
        _ : () = { #[cfg(target_arch = "wasm32")] #[unsafe (link_section =
        "component-type:wit-bindgen:0.61.1:orlop:sdk-steps:steps:imports and exports")]
        #[doc(hidden)] #[allow(clippy::octal_escapes)] pub static
        __WIT_BINDGEN_COMPONENT_TYPE : [u8; 1461] = *
        b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\xb9\x0a\x01A\x02\x01\
A\x06\x01B2\x01p}\x04\0\x04json\x03\0\0\x01r\x04\x0bapi-versions\x06plurals\x09n\
amespaces\x04names\x04\0\x06target\x03\0\x02\x01r\x02\x04paths\x05values\x04\0\x09\
index-key\x03\0\x04\x01k\x05\x01r\x05\x0bapi-versions\x06plurals\x09namespaces\x0e\
label-selectors\x05index\x06\x04\0\x09selection\x03\0\x07\x01m\x05\x06create\x05\
apply\x0bmerge-patch\x15strategic-merge-patch\x0ajson-patch\x04\0\x04verb\x03\0\x09\
\x01m\x03\x0abackground\x0aforeground\x06orphan\x04\0\x0bpropagation\x03\0\x0b\x01\
r\x02\x04names\x05values\x04\0\x06header\x03\0\x0d\x01p\x0e\x01p}\x01r\x05\x08en\
dpoints\x06methods\x03urls\x07headers\x0f\x04body\x10\x04\0\x07request\x03\0\x11\
\x01r\x03\x06status{\x07headers\x0f\x04body\x10\x04\0\x08response\x03\0\x13\x01r\
\x02\x06digests\x08verified\x7f\x04\0\x05image\x03\0\x15\x01r\x03\x04code{\x06re\
asons\x07messages\x04\0\x09rejection\x03\0\x17\x01q\x03\x08rejected\x01\x18\0\x06\
failed\x01s\0\x0binterrupted\0\0\x04\0\x0astep-error\x03\0\x19\x01k\x01\x01j\x01\
\x1b\x01\x1a\x01@\x01\x06target\x03\0\x1c\x04\0\x0aget-object\x01\x1d\x01p\x01\x01\
j\x01\x1e\x01\x1a\x01@\x01\x09selection\x08\0\x1f\x04\0\x0clist-objects\x01\x20\x01\
j\x01\x01\x01\x1a\x01@\x05\x04verb\x0a\x06target\x03\x0bsubresources\x03uids\x04\
body\x01\0!\x04\0\x0cwrite-object\x01\"\x01j\0\x01\x1a\x01@\x03\x06target\x03\x03\
uids\x0bpropagation\x0c\0#\x04\0\x0ddelete-object\x01$\x01j\x01\x14\x01\x1a\x01@\
\x01\x07request\x12\0%\x04\0\x0csend-request\x01&\x01ps\x01j\x01\x16\x01\x1a\x01\
@\x02\x09references\x0bpublic-keys'\0(\x04\0\x0dlook-up-image\x01)\x01@\x03\x07w\
arning\x7f\x06reasons\x07messages\0#\x04\0\x0crecord-event\x01*\x03\0\x19orlop:h\
andler/steps@1.0.0\x05\0\x02\x03\0\0\x04json\x02\x03\0\0\x06target\x01B\x16\x02\x03\
\x02\x01\x01\x04\0\x04json\x03\0\0\x02\x03\x02\x01\x02\x04\0\x06target\x03\0\x02\
\x01r\x04\x02ops\x06plurals\x06reasons\x07messages\x04\0\x07failure\x03\0\x04\x01\
k\x01\x01p\x01\x01k\x05\x01r\x08\x03key\x03\x03noww\x06object\x06\x08children\x07\
\x0afinalizing\x7f\x07attempty\x07failure\x08\x04memo\x06\x04\0\x05input\x03\0\x09\
\x01k\x7f\x01r\x04\x04kinds\x06status\x0b\x06reasons\x07messages\x04\0\x09condit\
ion\x03\0\x0c\x01ks\x01k\x07\x01p\x0d\x01kw\x01r\x06\x05error\x0e\x08children\x0f\
\x06status\x06\x0aconditions\x10\x0drequeue-after\x11\x04memo\x06\x04\0\x07outco\
me\x03\0\x12\x01@\x01\x05input\x0a\0\x13\x04\0\x09reconcile\x01\x14\x04\0\x1borl\
op:handler/handler@1.0.0\x05\x03\x04\0\x15orlop:sdk-steps/steps\x04\0\x0b\x0b\x01\
\0\x05steps\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\x0dwit-component\x07\
0.258.3\x10wit-bindgen-rust\x060.61.1";
        };
    };
}
#[doc(inline)]
pub use __export_steps_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(link_section = "component-type:wit-bindgen:0.61.1:orlop:sdk-steps:steps-with-all-of-its-exports-removed:encoded world")]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 1142] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\xda\x07\x01A\x02\x01\
A\x02\x01B2\x01p}\x04\0\x04json\x03\0\0\x01r\x04\x0bapi-versions\x06plurals\x09n\
amespaces\x04names\x04\0\x06target\x03\0\x02\x01r\x02\x04paths\x05values\x04\0\x09\
index-key\x03\0\x04\x01k\x05\x01r\x05\x0bapi-versions\x06plurals\x09namespaces\x0e\
label-selectors\x05index\x06\x04\0\x09selection\x03\0\x07\x01m\x05\x06create\x05\
apply\x0bmerge-patch\x15strategic-merge-patch\x0ajson-patch\x04\0\x04verb\x03\0\x09\
\x01m\x03\x0abackground\x0aforeground\x06orphan\x04\0\x0bpropagation\x03\0\x0b\x01\
r\x02\x04names\x05values\x04\0\x06header\x03\0\x0d\x01p\x0e\x01p}\x01r\x05\x08en\
dpoints\x06methods\x03urls\x07headers\x0f\x04body\x10\x04\0\x07request\x03\0\x11\
\x01r\x03\x06status{\x07headers\x0f\x04body\x10\x04\0\x08response\x03\0\x13\x01r\
\x02\x06digests\x08verified\x7f\x04\0\x05image\x03\0\x15\x01r\x03\x04code{\x06re\
asons\x07messages\x04\0\x09rejection\x03\0\x17\x01q\x03\x08rejected\x01\x18\0\x06\
failed\x01s\0\x0binterrupted\0\0\x04\0\x0astep-error\x03\0\x19\x01k\x01\x01j\x01\
\x1b\x01\x1a\x01@\x01\x06target\x03\0\x1c\x04\0\x0aget-object\x01\x1d\x01p\x01\x01\
j\x01\x1e\x01\x1a\x01@\x01\x09selection\x08\0\x1f\x04\0\x0clist-objects\x01\x20\x01\
j\x01\x01\x01\x1a\x01@\x05\x04verb\x0a\x06target\x03\x0bsubresources\x03uids\x04\
body\x01\0!\x04\0\x0cwrite-object\x01\"\x01j\0\x01\x1a\x01@\x03\x06target\x03\x03\
uids\x0bpropagation\x0c\0#\x04\0\x0ddelete-object\x01$\x01j\x01\x14\x01\x1a\x01@\
\x01\x07request\x12\0%\x04\0\x0csend-request\x01&\x01ps\x01j\x01\x16\x01\x1a\x01\
@\x02\x09references\x0bpublic-keys'\0(\x04\0\x0dlook-up-image\x01)\x01@\x03\x07w\
arning\x7f\x06reasons\x07messages\0#\x04\0\x0crecord-event\x01*\x03\0\x19orlop:h\
andler/steps@1.0.0\x05\0\x04\05orlop:sdk-steps/steps-with-all-of-its-exports-rem\
oved\x04\0\x0b+\x01\0%steps-with-all-of-its-exports-removed\x03\0\0\0G\x09produc\
ers\x01\x0cprocessed-by\x02\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060\
.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
