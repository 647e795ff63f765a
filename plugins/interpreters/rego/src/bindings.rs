//! Generated from `wit/` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod orlop {
    pub mod types {
        /// Logging, which every plugin can import.
        #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
        pub mod log {
            #[used]
            #[doc(hidden)]
            static __FORCE_SECTION_REF: fn() = super::super::super::__link_custom_section_describing_imports;
            use super::super::super::_rt;
            #[allow(unused_unsafe, clippy::all)]
            /// Writes one line to the host's log, together with the plugin's name.
            ///
            /// `level`: 0 error, 1 warn, 2 info, 3 debug, 4 trace. Any other value means trace.
            ///
            /// `message`: UTF-8, truncated to 4,096 bytes. A call keeps 64 lines of levels 0 and 1, and 64 of the others. Further
            /// lines are counted and dropped, except for the last 32 of levels 0 and 1. The last line of level 0 before a trap is
            /// included in the failure that the user sees, so a panic handler should log its message here.
            #[allow(async_fn_in_trait)]
            pub fn log(level: u32, message: &str) -> () {
                unsafe {
                    let vec0 = message;
                    let ptr0 = vec0.as_ptr().cast::<u8>();
                    let len0 = vec0.len();
                    #[cfg(target_arch = "wasm32")]
                    #[link(wasm_import_module = "orlop:types/log@1.0.0")]
                    unsafe extern "C" {
                        #[link_name = "log"]
                        fn wit_import1(_: i32, _: *mut u8, _: usize);
                    }
                    #[cfg(not(target_arch = "wasm32"))]
                    unsafe extern "C" fn wit_import1(_: i32, _: *mut u8, _: usize) {
                        unreachable!()
                    }
                    wit_import1(_rt::as_i32(&level), ptr0.cast_mut(), len0);
                }
            }
        }
    }
}
#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod admission {
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod plugin {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() = super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// One request.
                #[derive(Clone)]
                pub struct Request {
                    /// 1 create, 2 update, 3 delete, 4 connect. Allow a request with an unknown code.
                    pub operation: u32,
                    /// API group of the resource in the URL; empty for the core group.
                    pub group: _rt::String,
                    /// API version of the resource.
                    pub version: _rt::String,
                    /// Plural name of the resource, such as `pods`.
                    pub resource: _rt::String,
                    /// Such as `status`; empty for the object itself.
                    pub subresource: _rt::String,
                    /// Kind of the object, such as `Pod`.
                    pub kind: _rt::String,
                    /// Empty for cluster-scoped objects.
                    pub namespace: _rt::String,
                    /// Empty only if the name has yet to be generated.
                    pub name: _rt::String,
                    /// Nothing will be stored.
                    pub dry_run: bool,
                    /// JSON of the object, projected; empty for delete.
                    pub object: _rt::Vec<u8>,
                    /// JSON of the stored object, projected; empty for create, and unless the manifest sets `oldObject`.
                    pub old_object: _rt::Vec<u8>,
                    /// One entry for each `context` of the manifest, in order: the object as JSON, `null` if it does not exist, or an
                    /// array of objects.
                    pub context: _rt::Vec<_rt::Vec<u8>>,
                    /// A JSON object with further attributes; ignore unknown keys. `user` has the `username`, `uid`, `groups` and
                    /// `extra` of the client. `options` has the request's options. `audit` is true if the object already exists
                    /// and is being audited.
                    pub attributes: _rt::Vec<u8>,
                    /// A random number for this request, for generating names. It is the same in both phases and when the request is
                    /// retried.
                    pub seed: u64,
                }
                impl ::core::fmt::Debug for Request {
                    fn fmt(
                        &self,
                        f: &mut ::core::fmt::Formatter<'_>,
                    ) -> ::core::fmt::Result {
                        f.debug_struct("Request")
                            .field("operation", &self.operation)
                            .field("group", &self.group)
                            .field("version", &self.version)
                            .field("resource", &self.resource)
                            .field("subresource", &self.subresource)
                            .field("kind", &self.kind)
                            .field("namespace", &self.namespace)
                            .field("name", &self.name)
                            .field("dry-run", &self.dry_run)
                            .field("object", &self.object)
                            .field("old-object", &self.old_object)
                            .field("context", &self.context)
                            .field("attributes", &self.attributes)
                            .field("seed", &self.seed)
                            .finish()
                    }
                }
                #[derive(Clone)]
                pub enum Outcome {
                    /// With a JSON Patch (RFC 6902) against the whole object, not the projection; empty for no change, and in `validate`.
                    /// It can have at most 10,000 operations, which can copy 3 MiB and nest the object 128 levels deep. A larger patch is
                    /// a failure. So is a patch that changes `apiVersion`, `kind`, name, namespace, uid or resourceVersion, or a patch
                    /// for a request without an object, such as a delete.
                    Allow(_rt::Vec<u8>),
                    /// With the `meta/v1.Status` for the client, as JSON. Empty means 403 Forbidden without a reason. Its `code` must be
                    /// 400 to 599; 0 or an absent code means 403.
                    Deny(_rt::Vec<u8>),
                    /// With a JSON array of queries. The verdict's messages are not used.
                    Ask(_rt::Vec<u8>),
                    /// With the reason why the plugin cannot decide. The failure policy applies.
                    Fail(_rt::String),
                }
                impl ::core::fmt::Debug for Outcome {
                    fn fmt(
                        &self,
                        f: &mut ::core::fmt::Formatter<'_>,
                    ) -> ::core::fmt::Result {
                        match self {
                            Outcome::Allow(e) => {
                                f.debug_tuple("Outcome::Allow").field(e).finish()
                            }
                            Outcome::Deny(e) => {
                                f.debug_tuple("Outcome::Deny").field(e).finish()
                            }
                            Outcome::Ask(e) => {
                                f.debug_tuple("Outcome::Ask").field(e).finish()
                            }
                            Outcome::Fail(e) => {
                                f.debug_tuple("Outcome::Fail").field(e).finish()
                            }
                        }
                    }
                }
                #[derive(Clone)]
                pub enum Message {
                    /// Shown to the client in a `Warning` header.
                    Warning(_rt::String),
                    /// A key and a value. The request's audit event gets the annotation `<name of the Plugin object>/KEY`.
                    AuditAnnotation((_rt::String, _rt::String)),
                }
                impl ::core::fmt::Debug for Message {
                    fn fmt(
                        &self,
                        f: &mut ::core::fmt::Formatter<'_>,
                    ) -> ::core::fmt::Result {
                        match self {
                            Message::Warning(e) => {
                                f.debug_tuple("Message::Warning").field(e).finish()
                            }
                            Message::AuditAnnotation(e) => {
                                f.debug_tuple("Message::AuditAnnotation").field(e).finish()
                            }
                        }
                    }
                }
                /// The decision for one request.
                #[derive(Clone)]
                pub struct Verdict {
                    pub outcome: Outcome,
                    /// At most 16, of at most 256 bytes.
                    pub messages: _rt::Vec<Message>,
                }
                impl ::core::fmt::Debug for Verdict {
                    fn fmt(
                        &self,
                        f: &mut ::core::fmt::Formatter<'_>,
                    ) -> ::core::fmt::Result {
                        f.debug_struct("Verdict")
                            .field("outcome", &self.outcome)
                            .field("messages", &self.messages)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_mutate_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result40 = {
                            let base39 = arg0;
                            let len39 = arg1;
                            let mut result39 = _rt::Vec::with_capacity(len39);
                            for i in 0..len39 {
                                let base = base39
                                    .add(i * (8 + 24 * ::core::mem::size_of::<*const u8>()));
                                let e39 = {
                                    let l0 = *base.add(0).cast::<i32>();
                                    let l1 = *base
                                        .add(::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l2 = *base
                                        .add(2 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len3 = l2;
                                    let bytes3 = _rt::Vec::from_raw_parts(
                                        l1.cast(),
                                        len3,
                                        len3,
                                    );
                                    let l4 = *base
                                        .add(3 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l5 = *base
                                        .add(4 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len6 = l5;
                                    let bytes6 = _rt::Vec::from_raw_parts(
                                        l4.cast(),
                                        len6,
                                        len6,
                                    );
                                    let l7 = *base
                                        .add(5 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l8 = *base
                                        .add(6 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len9 = l8;
                                    let bytes9 = _rt::Vec::from_raw_parts(
                                        l7.cast(),
                                        len9,
                                        len9,
                                    );
                                    let l10 = *base
                                        .add(7 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l11 = *base
                                        .add(8 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len12 = l11;
                                    let bytes12 = _rt::Vec::from_raw_parts(
                                        l10.cast(),
                                        len12,
                                        len12,
                                    );
                                    let l13 = *base
                                        .add(9 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l14 = *base
                                        .add(10 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len15 = l14;
                                    let bytes15 = _rt::Vec::from_raw_parts(
                                        l13.cast(),
                                        len15,
                                        len15,
                                    );
                                    let l16 = *base
                                        .add(11 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l17 = *base
                                        .add(12 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len18 = l17;
                                    let bytes18 = _rt::Vec::from_raw_parts(
                                        l16.cast(),
                                        len18,
                                        len18,
                                    );
                                    let l19 = *base
                                        .add(13 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l20 = *base
                                        .add(14 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len21 = l20;
                                    let bytes21 = _rt::Vec::from_raw_parts(
                                        l19.cast(),
                                        len21,
                                        len21,
                                    );
                                    let l22 = i32::from(
                                        *base
                                            .add(15 * ::core::mem::size_of::<*const u8>())
                                            .cast::<u8>(),
                                    );
                                    let l23 = *base
                                        .add(16 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l24 = *base
                                        .add(17 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len25 = l24;
                                    let l26 = *base
                                        .add(18 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l27 = *base
                                        .add(19 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len28 = l27;
                                    let l29 = *base
                                        .add(20 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l30 = *base
                                        .add(21 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let base34 = l29;
                                    let len34 = l30;
                                    let mut result34 = _rt::Vec::with_capacity(len34);
                                    for i in 0..len34 {
                                        let base = base34
                                            .add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                        let e34 = {
                                            let l31 = *base.add(0).cast::<*mut u8>();
                                            let l32 = *base
                                                .add(::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len33 = l32;
                                            <_ as From<
                                                _rt::Vec<_>,
                                            >>::from(_rt::Vec::from_raw_parts(l31.cast(), len33, len33))
                                        };
                                        result34.push(e34);
                                    }
                                    _rt::cabi_dealloc(
                                        base34,
                                        len34 * (2 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    );
                                    let l35 = *base
                                        .add(22 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l36 = *base
                                        .add(23 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len37 = l36;
                                    let l38 = *base
                                        .add(24 * ::core::mem::size_of::<*const u8>())
                                        .cast::<i64>();
                                    Request {
                                        operation: l0 as u32,
                                        group: _rt::string_lift(bytes3),
                                        version: _rt::string_lift(bytes6),
                                        resource: _rt::string_lift(bytes9),
                                        subresource: _rt::string_lift(bytes12),
                                        kind: _rt::string_lift(bytes15),
                                        namespace: _rt::string_lift(bytes18),
                                        name: _rt::string_lift(bytes21),
                                        dry_run: _rt::bool_lift(l22 as u8),
                                        object: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l23.cast(), len25, len25),
                                        ),
                                        old_object: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l26.cast(), len28, len28),
                                        ),
                                        context: result34,
                                        attributes: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l35.cast(), len37, len37),
                                        ),
                                        seed: l38 as u64,
                                    }
                                };
                                result39.push(e39);
                            }
                            _rt::cabi_dealloc(
                                base39,
                                len39 * (8 + 24 * ::core::mem::size_of::<*const u8>()),
                                8,
                            );
                            T_::mutate(result39)
                        };
                        let ptr41 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec52 = result40;
                        let len52 = vec52.len();
                        let layout52 = _rt::alloc::Layout::from_size_align(
                                vec52.len() * (5 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            )
                            .unwrap();
                        let (result52, _cleanup52) = wit_bindgen::rt::Cleanup::new(
                            layout52,
                        );
                        if let Some(cleanup) = _cleanup52 {
                            cleanup.forget();
                        }
                        for (i, e) in vec52.into_iter().enumerate() {
                            let base = result52
                                .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Verdict { outcome: outcome42, messages: messages42 } = e;
                                match outcome42 {
                                    Outcome::Allow(e) => {
                                        *base.add(0).cast::<u8>() = (0i32) as u8;
                                        let vec43 = <_ as Into<_rt::Vec<_>>>::into(e)
                                            .into_boxed_slice();
                                        let ptr43 = vec43.as_ptr().cast::<u8>();
                                        let len43 = vec43.len();
                                        ::core::mem::forget(vec43);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len43;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr43.cast_mut();
                                    }
                                    Outcome::Deny(e) => {
                                        *base.add(0).cast::<u8>() = (1i32) as u8;
                                        let vec44 = <_ as Into<_rt::Vec<_>>>::into(e)
                                            .into_boxed_slice();
                                        let ptr44 = vec44.as_ptr().cast::<u8>();
                                        let len44 = vec44.len();
                                        ::core::mem::forget(vec44);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len44;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr44.cast_mut();
                                    }
                                    Outcome::Ask(e) => {
                                        *base.add(0).cast::<u8>() = (2i32) as u8;
                                        let vec45 = <_ as Into<_rt::Vec<_>>>::into(e)
                                            .into_boxed_slice();
                                        let ptr45 = vec45.as_ptr().cast::<u8>();
                                        let len45 = vec45.len();
                                        ::core::mem::forget(vec45);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len45;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr45.cast_mut();
                                    }
                                    Outcome::Fail(e) => {
                                        *base.add(0).cast::<u8>() = (3i32) as u8;
                                        let vec46 = (e.into_bytes()).into_boxed_slice();
                                        let ptr46 = vec46.as_ptr().cast::<u8>();
                                        let len46 = vec46.len();
                                        ::core::mem::forget(vec46);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len46;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr46.cast_mut();
                                    }
                                }
                                let vec51 = messages42;
                                let len51 = vec51.len();
                                let layout51 = _rt::alloc::Layout::from_size_align(
                                        vec51.len() * (5 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    )
                                    .unwrap();
                                let (result51, _cleanup51) = wit_bindgen::rt::Cleanup::new(
                                    layout51,
                                );
                                if let Some(cleanup) = _cleanup51 {
                                    cleanup.forget();
                                }
                                for (i, e) in vec51.into_iter().enumerate() {
                                    let base = result51
                                        .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        match e {
                                            Message::Warning(e) => {
                                                *base.add(0).cast::<u8>() = (0i32) as u8;
                                                let vec47 = (e.into_bytes()).into_boxed_slice();
                                                let ptr47 = vec47.as_ptr().cast::<u8>();
                                                let len47 = vec47.len();
                                                ::core::mem::forget(vec47);
                                                *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len47;
                                                *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>() = ptr47.cast_mut();
                                            }
                                            Message::AuditAnnotation(e) => {
                                                *base.add(0).cast::<u8>() = (1i32) as u8;
                                                let (t48_0, t48_1) = e;
                                                let vec49 = (t48_0.into_bytes()).into_boxed_slice();
                                                let ptr49 = vec49.as_ptr().cast::<u8>();
                                                let len49 = vec49.len();
                                                ::core::mem::forget(vec49);
                                                *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len49;
                                                *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>() = ptr49.cast_mut();
                                                let vec50 = (t48_1.into_bytes()).into_boxed_slice();
                                                let ptr50 = vec50.as_ptr().cast::<u8>();
                                                let len50 = vec50.len();
                                                ::core::mem::forget(vec50);
                                                *base
                                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len50;
                                                *base
                                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>() = ptr50.cast_mut();
                                            }
                                        }
                                    }
                                }
                                *base
                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len51;
                                *base
                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = result51;
                            }
                        }
                        *ptr41
                            .add(::core::mem::size_of::<*const u8>())
                            .cast::<usize>() = len52;
                        *ptr41.add(0).cast::<*mut u8>() = result52;
                        ptr41
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_mutate<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0
                            .add(::core::mem::size_of::<*const u8>())
                            .cast::<usize>();
                        let base24 = l0;
                        let len24 = l1;
                        for i in 0..len24 {
                            let base = base24
                                .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l2 = i32::from(*base.add(0).cast::<u8>());
                                match l2 {
                                    0 => {
                                        let l3 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l4 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base5 = l3;
                                        let len5 = l4;
                                        _rt::cabi_dealloc(base5, len5 * 1, 1);
                                    }
                                    1 => {
                                        let l6 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l7 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base8 = l6;
                                        let len8 = l7;
                                        _rt::cabi_dealloc(base8, len8 * 1, 1);
                                    }
                                    2 => {
                                        let l9 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l10 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base11 = l9;
                                        let len11 = l10;
                                        _rt::cabi_dealloc(base11, len11 * 1, 1);
                                    }
                                    _ => {
                                        let l12 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l13 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        _rt::cabi_dealloc(l12, l13, 1);
                                    }
                                }
                                let l14 = *base
                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l15 = *base
                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                let base23 = l14;
                                let len23 = l15;
                                for i in 0..len23 {
                                    let base = base23
                                        .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let l16 = i32::from(*base.add(0).cast::<u8>());
                                        match l16 {
                                            0 => {
                                                let l17 = *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>();
                                                let l18 = *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l17, l18, 1);
                                            }
                                            _ => {
                                                let l19 = *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>();
                                                let l20 = *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l19, l20, 1);
                                                let l21 = *base
                                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>();
                                                let l22 = *base
                                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l21, l22, 1);
                                            }
                                        }
                                    }
                                }
                                _rt::cabi_dealloc(
                                    base23,
                                    len23 * (5 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                            }
                        }
                        _rt::cabi_dealloc(
                            base24,
                            len24 * (5 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_validate_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result40 = {
                            let base39 = arg0;
                            let len39 = arg1;
                            let mut result39 = _rt::Vec::with_capacity(len39);
                            for i in 0..len39 {
                                let base = base39
                                    .add(i * (8 + 24 * ::core::mem::size_of::<*const u8>()));
                                let e39 = {
                                    let l0 = *base.add(0).cast::<i32>();
                                    let l1 = *base
                                        .add(::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l2 = *base
                                        .add(2 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len3 = l2;
                                    let bytes3 = _rt::Vec::from_raw_parts(
                                        l1.cast(),
                                        len3,
                                        len3,
                                    );
                                    let l4 = *base
                                        .add(3 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l5 = *base
                                        .add(4 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len6 = l5;
                                    let bytes6 = _rt::Vec::from_raw_parts(
                                        l4.cast(),
                                        len6,
                                        len6,
                                    );
                                    let l7 = *base
                                        .add(5 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l8 = *base
                                        .add(6 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len9 = l8;
                                    let bytes9 = _rt::Vec::from_raw_parts(
                                        l7.cast(),
                                        len9,
                                        len9,
                                    );
                                    let l10 = *base
                                        .add(7 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l11 = *base
                                        .add(8 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len12 = l11;
                                    let bytes12 = _rt::Vec::from_raw_parts(
                                        l10.cast(),
                                        len12,
                                        len12,
                                    );
                                    let l13 = *base
                                        .add(9 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l14 = *base
                                        .add(10 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len15 = l14;
                                    let bytes15 = _rt::Vec::from_raw_parts(
                                        l13.cast(),
                                        len15,
                                        len15,
                                    );
                                    let l16 = *base
                                        .add(11 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l17 = *base
                                        .add(12 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len18 = l17;
                                    let bytes18 = _rt::Vec::from_raw_parts(
                                        l16.cast(),
                                        len18,
                                        len18,
                                    );
                                    let l19 = *base
                                        .add(13 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l20 = *base
                                        .add(14 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len21 = l20;
                                    let bytes21 = _rt::Vec::from_raw_parts(
                                        l19.cast(),
                                        len21,
                                        len21,
                                    );
                                    let l22 = i32::from(
                                        *base
                                            .add(15 * ::core::mem::size_of::<*const u8>())
                                            .cast::<u8>(),
                                    );
                                    let l23 = *base
                                        .add(16 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l24 = *base
                                        .add(17 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len25 = l24;
                                    let l26 = *base
                                        .add(18 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l27 = *base
                                        .add(19 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len28 = l27;
                                    let l29 = *base
                                        .add(20 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l30 = *base
                                        .add(21 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let base34 = l29;
                                    let len34 = l30;
                                    let mut result34 = _rt::Vec::with_capacity(len34);
                                    for i in 0..len34 {
                                        let base = base34
                                            .add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                        let e34 = {
                                            let l31 = *base.add(0).cast::<*mut u8>();
                                            let l32 = *base
                                                .add(::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len33 = l32;
                                            <_ as From<
                                                _rt::Vec<_>,
                                            >>::from(_rt::Vec::from_raw_parts(l31.cast(), len33, len33))
                                        };
                                        result34.push(e34);
                                    }
                                    _rt::cabi_dealloc(
                                        base34,
                                        len34 * (2 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    );
                                    let l35 = *base
                                        .add(22 * ::core::mem::size_of::<*const u8>())
                                        .cast::<*mut u8>();
                                    let l36 = *base
                                        .add(23 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let len37 = l36;
                                    let l38 = *base
                                        .add(24 * ::core::mem::size_of::<*const u8>())
                                        .cast::<i64>();
                                    Request {
                                        operation: l0 as u32,
                                        group: _rt::string_lift(bytes3),
                                        version: _rt::string_lift(bytes6),
                                        resource: _rt::string_lift(bytes9),
                                        subresource: _rt::string_lift(bytes12),
                                        kind: _rt::string_lift(bytes15),
                                        namespace: _rt::string_lift(bytes18),
                                        name: _rt::string_lift(bytes21),
                                        dry_run: _rt::bool_lift(l22 as u8),
                                        object: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l23.cast(), len25, len25),
                                        ),
                                        old_object: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l26.cast(), len28, len28),
                                        ),
                                        context: result34,
                                        attributes: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l35.cast(), len37, len37),
                                        ),
                                        seed: l38 as u64,
                                    }
                                };
                                result39.push(e39);
                            }
                            _rt::cabi_dealloc(
                                base39,
                                len39 * (8 + 24 * ::core::mem::size_of::<*const u8>()),
                                8,
                            );
                            T_::validate(result39)
                        };
                        let ptr41 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec52 = result40;
                        let len52 = vec52.len();
                        let layout52 = _rt::alloc::Layout::from_size_align(
                                vec52.len() * (5 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            )
                            .unwrap();
                        let (result52, _cleanup52) = wit_bindgen::rt::Cleanup::new(
                            layout52,
                        );
                        if let Some(cleanup) = _cleanup52 {
                            cleanup.forget();
                        }
                        for (i, e) in vec52.into_iter().enumerate() {
                            let base = result52
                                .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Verdict { outcome: outcome42, messages: messages42 } = e;
                                match outcome42 {
                                    Outcome::Allow(e) => {
                                        *base.add(0).cast::<u8>() = (0i32) as u8;
                                        let vec43 = <_ as Into<_rt::Vec<_>>>::into(e)
                                            .into_boxed_slice();
                                        let ptr43 = vec43.as_ptr().cast::<u8>();
                                        let len43 = vec43.len();
                                        ::core::mem::forget(vec43);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len43;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr43.cast_mut();
                                    }
                                    Outcome::Deny(e) => {
                                        *base.add(0).cast::<u8>() = (1i32) as u8;
                                        let vec44 = <_ as Into<_rt::Vec<_>>>::into(e)
                                            .into_boxed_slice();
                                        let ptr44 = vec44.as_ptr().cast::<u8>();
                                        let len44 = vec44.len();
                                        ::core::mem::forget(vec44);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len44;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr44.cast_mut();
                                    }
                                    Outcome::Ask(e) => {
                                        *base.add(0).cast::<u8>() = (2i32) as u8;
                                        let vec45 = <_ as Into<_rt::Vec<_>>>::into(e)
                                            .into_boxed_slice();
                                        let ptr45 = vec45.as_ptr().cast::<u8>();
                                        let len45 = vec45.len();
                                        ::core::mem::forget(vec45);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len45;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr45.cast_mut();
                                    }
                                    Outcome::Fail(e) => {
                                        *base.add(0).cast::<u8>() = (3i32) as u8;
                                        let vec46 = (e.into_bytes()).into_boxed_slice();
                                        let ptr46 = vec46.as_ptr().cast::<u8>();
                                        let len46 = vec46.len();
                                        ::core::mem::forget(vec46);
                                        *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len46;
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>() = ptr46.cast_mut();
                                    }
                                }
                                let vec51 = messages42;
                                let len51 = vec51.len();
                                let layout51 = _rt::alloc::Layout::from_size_align(
                                        vec51.len() * (5 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    )
                                    .unwrap();
                                let (result51, _cleanup51) = wit_bindgen::rt::Cleanup::new(
                                    layout51,
                                );
                                if let Some(cleanup) = _cleanup51 {
                                    cleanup.forget();
                                }
                                for (i, e) in vec51.into_iter().enumerate() {
                                    let base = result51
                                        .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        match e {
                                            Message::Warning(e) => {
                                                *base.add(0).cast::<u8>() = (0i32) as u8;
                                                let vec47 = (e.into_bytes()).into_boxed_slice();
                                                let ptr47 = vec47.as_ptr().cast::<u8>();
                                                let len47 = vec47.len();
                                                ::core::mem::forget(vec47);
                                                *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len47;
                                                *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>() = ptr47.cast_mut();
                                            }
                                            Message::AuditAnnotation(e) => {
                                                *base.add(0).cast::<u8>() = (1i32) as u8;
                                                let (t48_0, t48_1) = e;
                                                let vec49 = (t48_0.into_bytes()).into_boxed_slice();
                                                let ptr49 = vec49.as_ptr().cast::<u8>();
                                                let len49 = vec49.len();
                                                ::core::mem::forget(vec49);
                                                *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len49;
                                                *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>() = ptr49.cast_mut();
                                                let vec50 = (t48_1.into_bytes()).into_boxed_slice();
                                                let ptr50 = vec50.as_ptr().cast::<u8>();
                                                let len50 = vec50.len();
                                                ::core::mem::forget(vec50);
                                                *base
                                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len50;
                                                *base
                                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>() = ptr50.cast_mut();
                                            }
                                        }
                                    }
                                }
                                *base
                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len51;
                                *base
                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = result51;
                            }
                        }
                        *ptr41
                            .add(::core::mem::size_of::<*const u8>())
                            .cast::<usize>() = len52;
                        *ptr41.add(0).cast::<*mut u8>() = result52;
                        ptr41
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_validate<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0
                            .add(::core::mem::size_of::<*const u8>())
                            .cast::<usize>();
                        let base24 = l0;
                        let len24 = l1;
                        for i in 0..len24 {
                            let base = base24
                                .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l2 = i32::from(*base.add(0).cast::<u8>());
                                match l2 {
                                    0 => {
                                        let l3 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l4 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base5 = l3;
                                        let len5 = l4;
                                        _rt::cabi_dealloc(base5, len5 * 1, 1);
                                    }
                                    1 => {
                                        let l6 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l7 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base8 = l6;
                                        let len8 = l7;
                                        _rt::cabi_dealloc(base8, len8 * 1, 1);
                                    }
                                    2 => {
                                        let l9 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l10 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base11 = l9;
                                        let len11 = l10;
                                        _rt::cabi_dealloc(base11, len11 * 1, 1);
                                    }
                                    _ => {
                                        let l12 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<*mut u8>();
                                        let l13 = *base
                                            .add(2 * ::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        _rt::cabi_dealloc(l12, l13, 1);
                                    }
                                }
                                let l14 = *base
                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l15 = *base
                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                let base23 = l14;
                                let len23 = l15;
                                for i in 0..len23 {
                                    let base = base23
                                        .add(i * (5 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let l16 = i32::from(*base.add(0).cast::<u8>());
                                        match l16 {
                                            0 => {
                                                let l17 = *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>();
                                                let l18 = *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l17, l18, 1);
                                            }
                                            _ => {
                                                let l19 = *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>();
                                                let l20 = *base
                                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l19, l20, 1);
                                                let l21 = *base
                                                    .add(3 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<*mut u8>();
                                                let l22 = *base
                                                    .add(4 * ::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l21, l22, 1);
                                            }
                                        }
                                    }
                                }
                                _rt::cabi_dealloc(
                                    base23,
                                    len23 * (5 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                            }
                        }
                        _rt::cabi_dealloc(
                            base24,
                            len24 * (5 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                    }
                }
                pub trait Guest {
                    /// May change objects. Returns exactly one verdict per request, in the same order; anything else
                    /// counts as a failure.
                    #[allow(async_fn_in_trait)]
                    fn mutate(requests: _rt::Vec<Request>) -> _rt::Vec<Verdict>;
                    /// Rejects objects that must not be stored. Returns exactly one verdict per request, in the same order; anything else
                    /// counts as a failure.
                    #[allow(async_fn_in_trait)]
                    fn validate(requests: _rt::Vec<Request>) -> _rt::Vec<Verdict>;
                }
                #[doc(hidden)]
                macro_rules! __export_orlop_admission_plugin_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:admission/plugin@2.0.0#mutate")] unsafe extern "C" fn
                        export_mutate(arg0 : * mut u8, arg1 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_mutate_cabi::<$ty > (arg0,
                        arg1) } } #[unsafe (export_name =
                        "cabi_post_orlop:admission/plugin@2.0.0#mutate")] unsafe extern
                        "C" fn _post_return_mutate(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_mutate::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:admission/plugin@2.0.0#validate")]
                        unsafe extern "C" fn export_validate(arg0 : * mut u8, arg1 :
                        usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_validate_cabi::<$ty > (arg0, arg1) } } #[unsafe
                        (export_name =
                        "cabi_post_orlop:admission/plugin@2.0.0#validate")] unsafe extern
                        "C" fn _post_return_validate(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_validate::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub(crate) use __export_orlop_admission_plugin_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea(
                    [::core::mem::MaybeUninit<
                        u8,
                    >; 2 * ::core::mem::size_of::<*const u8>()],
                );
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 2
                        * ::core::mem::size_of::<*const u8>()],
                );
            }
        }
        pub mod extensions {
            /// Separates an interpreter from the program that it runs. An interpreter exports this interface.
            ///
            /// The program is in the custom section `orlop:source`, which only the manifest may follow. The host caches the compiled
            /// code under the digest of everything before that section, so an edit of the program compiles nothing. The plugin's digest
            /// and signature cover the whole module.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod interpreter {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() = super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_load_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::load(
                                <_ as From<
                                    _rt::Vec<_>,
                                >>::from(_rt::Vec::from_raw_parts(arg0.cast(), len0, len0)),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result1 {
                            Ok(_) => {
                                *ptr2.add(0).cast::<u8>() = (0i32) as u8;
                            }
                            Err(e) => {
                                *ptr2.add(0).cast::<u8>() = (1i32) as u8;
                                let vec3 = (e.into_bytes()).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr2
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len3;
                                *ptr2
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = ptr3.cast_mut();
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_load<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {}
                            _ => {
                                let l1 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l2 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                _rt::cabi_dealloc(l1, l2, 1);
                            }
                        }
                    }
                }
                pub trait Guest {
                    /// Called on every new instance before `lifecycle.init`, unless the section is absent or empty. The interpreter defines
                    /// the format of `source`. Instantiation can then take 5 s.
                    ///
                    /// An error, such as a syntax error with its file and line, rejects the module.
                    #[allow(async_fn_in_trait)]
                    fn load(
                        source: _rt::Vec<u8>,
                    ) -> ::core::result::Result<(), _rt::String>;
                }
                #[doc(hidden)]
                macro_rules! __export_orlop_extensions_interpreter_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:extensions/interpreter@1.0.0#load")] unsafe extern "C" fn
                        export_load(arg0 : * mut u8, arg1 : usize,) -> * mut u8 { unsafe
                        { $($path_to_types)*:: _export_load_cabi::<$ty > (arg0, arg1) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:extensions/interpreter@1.0.0#load")] unsafe
                        extern "C" fn _post_return_load(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_load::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub(crate) use __export_orlop_extensions_interpreter_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea(
                    [::core::mem::MaybeUninit<
                        u8,
                    >; 3 * ::core::mem::size_of::<*const u8>()],
                );
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 3
                        * ::core::mem::size_of::<*const u8>()],
                );
            }
            /// Generates the manifest from declarations in the plugin's code. An SDK exports this interface.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod description {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() = super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_describe_cabi<T_: Guest>() -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result0 = { T_::describe() };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result0 {
                            Ok(e) => {
                                *ptr1.add(0).cast::<u8>() = (0i32) as u8;
                                let vec2 = (e.into_bytes()).into_boxed_slice();
                                let ptr2 = vec2.as_ptr().cast::<u8>();
                                let len2 = vec2.len();
                                ::core::mem::forget(vec2);
                                *ptr1
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len2;
                                *ptr1
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = ptr2.cast_mut();
                            }
                            Err(e) => {
                                *ptr1.add(0).cast::<u8>() = (1i32) as u8;
                                let vec3 = (e.into_bytes()).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr1
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len3;
                                *ptr1
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = ptr3.cast_mut();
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
                                let l1 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l2 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                _rt::cabi_dealloc(l1, l2, 1);
                            }
                            _ => {
                                let l3 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l4 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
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
                pub(crate) use __export_orlop_extensions_description_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea(
                    [::core::mem::MaybeUninit<
                        u8,
                    >; 3 * ::core::mem::size_of::<*const u8>()],
                );
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 3
                        * ::core::mem::size_of::<*const u8>()],
                );
            }
            /// Exported by an admission plugin that can tell what a call has read. Since Orlop 0.5.0.
            ///
            /// The host then sends one request in each call. It reuses a verdict for all requests that agree in the values that were read,
            /// unless the call has used a clock, random numbers, an endpoint, the log or a metric.
            ///
            /// The host also leaves the fields that no call has read out of `object` and `old-object`. If a call reads such a field, the
            /// host discards its result, and repeats the call with the whole objects. An object that would become empty gets the key
            /// U+0000 instead.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod request_reads {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() = super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[derive(Clone)]
                pub enum Reads {
                    /// Everything that the call has read. Returning more only costs speed.
                    ///
                    /// A path starts with `object`, `oldObject`, `name`, `namespace`, `dryRun`, `attributes` or `now`, and covers everything
                    /// below its last key. `attributes` stands for `user`, `options` and `audit`. The other fields of the request and the
                    /// answers to queries always count as read, except `seed`. An empty path means that the verdict cannot be reused.
                    ///
                    /// A path through an array reads the array's length, and continues in each item. The last key `""` reads whether an
                    /// object exists or is empty, or any other value without the fields of the objects in it.
                    Paths(_rt::Vec<_rt::Vec<_rt::String>>),
                    /// The same paths as this instance has last returned.
                    Unchanged,
                    /// The plugin has changed its state, or cannot rule that out. The text tells its author why. From then on, the host
                    /// calls the plugin for every request, with the whole objects.
                    Stateful(_rt::String),
                }
                impl ::core::fmt::Debug for Reads {
                    fn fmt(
                        &self,
                        f: &mut ::core::fmt::Formatter<'_>,
                    ) -> ::core::fmt::Result {
                        match self {
                            Reads::Paths(e) => {
                                f.debug_tuple("Reads::Paths").field(e).finish()
                            }
                            Reads::Unchanged => {
                                f.debug_tuple("Reads::Unchanged").finish()
                            }
                            Reads::Stateful(e) => {
                                f.debug_tuple("Reads::Stateful").field(e).finish()
                            }
                        }
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_latest_cabi<T_: Guest>() -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result0 = { T_::latest() };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result0 {
                            Reads::Paths(e) => {
                                *ptr1.add(0).cast::<u8>() = (0i32) as u8;
                                let vec4 = e;
                                let len4 = vec4.len();
                                let layout4 = _rt::alloc::Layout::from_size_align(
                                        vec4.len() * (2 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    )
                                    .unwrap();
                                let (result4, _cleanup4) = wit_bindgen::rt::Cleanup::new(
                                    layout4,
                                );
                                if let Some(cleanup) = _cleanup4 {
                                    cleanup.forget();
                                }
                                for (i, e) in vec4.into_iter().enumerate() {
                                    let base = result4
                                        .add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let vec3 = e;
                                        let len3 = vec3.len();
                                        let layout3 = _rt::alloc::Layout::from_size_align(
                                                vec3.len() * (2 * ::core::mem::size_of::<*const u8>()),
                                                ::core::mem::size_of::<*const u8>(),
                                            )
                                            .unwrap();
                                        let (result3, _cleanup3) = wit_bindgen::rt::Cleanup::new(
                                            layout3,
                                        );
                                        if let Some(cleanup) = _cleanup3 {
                                            cleanup.forget();
                                        }
                                        for (i, e) in vec3.into_iter().enumerate() {
                                            let base = result3
                                                .add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                            {
                                                let vec2 = (e.into_bytes()).into_boxed_slice();
                                                let ptr2 = vec2.as_ptr().cast::<u8>();
                                                let len2 = vec2.len();
                                                ::core::mem::forget(vec2);
                                                *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>() = len2;
                                                *base.add(0).cast::<*mut u8>() = ptr2.cast_mut();
                                            }
                                        }
                                        *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<usize>() = len3;
                                        *base.add(0).cast::<*mut u8>() = result3;
                                    }
                                }
                                *ptr1
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len4;
                                *ptr1
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = result4;
                            }
                            Reads::Unchanged => {
                                *ptr1.add(0).cast::<u8>() = (1i32) as u8;
                            }
                            Reads::Stateful(e) => {
                                *ptr1.add(0).cast::<u8>() = (2i32) as u8;
                                let vec5 = (e.into_bytes()).into_boxed_slice();
                                let ptr5 = vec5.as_ptr().cast::<u8>();
                                let len5 = vec5.len();
                                ::core::mem::forget(vec5);
                                *ptr1
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len5;
                                *ptr1
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = ptr5.cast_mut();
                            }
                        }
                        ptr1
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_latest<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {
                                let l1 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l2 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                let base8 = l1;
                                let len8 = l2;
                                for i in 0..len8 {
                                    let base = base8
                                        .add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                    {
                                        let l3 = *base.add(0).cast::<*mut u8>();
                                        let l4 = *base
                                            .add(::core::mem::size_of::<*const u8>())
                                            .cast::<usize>();
                                        let base7 = l3;
                                        let len7 = l4;
                                        for i in 0..len7 {
                                            let base = base7
                                                .add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                            {
                                                let l5 = *base.add(0).cast::<*mut u8>();
                                                let l6 = *base
                                                    .add(::core::mem::size_of::<*const u8>())
                                                    .cast::<usize>();
                                                _rt::cabi_dealloc(l5, l6, 1);
                                            }
                                        }
                                        _rt::cabi_dealloc(
                                            base7,
                                            len7 * (2 * ::core::mem::size_of::<*const u8>()),
                                            ::core::mem::size_of::<*const u8>(),
                                        );
                                    }
                                }
                                _rt::cabi_dealloc(
                                    base8,
                                    len8 * (2 * ::core::mem::size_of::<*const u8>()),
                                    ::core::mem::size_of::<*const u8>(),
                                );
                            }
                            1 => {}
                            _ => {
                                let l9 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l10 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                _rt::cabi_dealloc(l9, l10, 1);
                            }
                        }
                    }
                }
                pub trait Guest {
                    /// Describes the latest call of `mutate` or `validate`. Before the first call, it returns `stateful` or no paths.
                    #[allow(async_fn_in_trait)]
                    fn latest() -> Reads;
                }
                #[doc(hidden)]
                macro_rules! __export_orlop_extensions_request_reads_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:extensions/request-reads@1.0.0#latest")] unsafe extern "C"
                        fn export_latest() -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_latest_cabi::<$ty > () } } #[unsafe (export_name =
                        "cabi_post_orlop:extensions/request-reads@1.0.0#latest")] unsafe
                        extern "C" fn _post_return_latest(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_latest::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub(crate) use __export_orlop_extensions_request_reads_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea(
                    [::core::mem::MaybeUninit<
                        u8,
                    >; 3 * ::core::mem::size_of::<*const u8>()],
                );
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 3
                        * ::core::mem::size_of::<*const u8>()],
                );
            }
        }
        pub mod types {
            /// Initialization of an instance. Every plugin exports this interface.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod lifecycle {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() = super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_init_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::init(
                                <_ as From<
                                    _rt::Vec<_>,
                                >>::from(_rt::Vec::from_raw_parts(arg0.cast(), len0, len0)),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result1 {
                            Ok(_) => {
                                *ptr2.add(0).cast::<u8>() = (0i32) as u8;
                            }
                            Err(e) => {
                                *ptr2.add(0).cast::<u8>() = (1i32) as u8;
                                let vec3 = (e.into_bytes()).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr2
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len3;
                                *ptr2
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = ptr3.cast_mut();
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_init<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {}
                            _ => {
                                let l1 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l2 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                _rt::cabi_dealloc(l1, l2, 1);
                            }
                        }
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_self_test_cabi<T_: Guest>() -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")] _rt::run_ctors_once();
                        let result0 = { T_::self_test() };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result0 {
                            Ok(_) => {
                                *ptr1.add(0).cast::<u8>() = (0i32) as u8;
                            }
                            Err(e) => {
                                *ptr1.add(0).cast::<u8>() = (1i32) as u8;
                                let vec2 = (e.into_bytes()).into_boxed_slice();
                                let ptr2 = vec2.as_ptr().cast::<u8>();
                                let len2 = vec2.len();
                                ::core::mem::forget(vec2);
                                *ptr1
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>() = len2;
                                *ptr1
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>() = ptr2.cast_mut();
                            }
                        };
                        ptr1
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_self_test<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {}
                            _ => {
                                let l1 = *arg0
                                    .add(::core::mem::size_of::<*const u8>())
                                    .cast::<*mut u8>();
                                let l2 = *arg0
                                    .add(2 * ::core::mem::size_of::<*const u8>())
                                    .cast::<usize>();
                                _rt::cabi_dealloc(l1, l2, 1);
                            }
                        }
                    }
                }
                pub trait Guest {
                    /// Called once on every new instance, before any other function.
                    ///
                    /// `config`: a JSON object, or `{}` if there is no configuration. It is the Plugin object's `spec.config`, or else the
                    /// plugin's configuration in the operator's policy, and has been validated against the manifest's `configSchema`.
                    ///
                    /// For a scheduler plugin, the arguments in the profile's `pluginConfig` are merged over it: each top-level field of
                    /// the arguments replaces the field of the same name. The arguments are not validated against the schema. A revision is
                    /// first tested without a profile, so a scheduler plugin must start without these arguments.
                    ///
                    /// If the manifest has `kinds`, the key `$kinds` has them too, with the `resource` and `scope` that the host has found.
                    /// While a kind has no `resource`, its admission rules match all resources of its group. The host creates new instances
                    /// once it has one.
                    ///
                    /// An error rejects the configuration, and its text appears in the Plugin's status. The revision is not activated, and
                    /// the previous one keeps running.
                    #[allow(async_fn_in_trait)]
                    fn init(
                        config: _rt::Vec<u8>,
                    ) -> ::core::result::Result<(), _rt::String>;
                    /// Called after `init` on one instance before a revision becomes active, and never afterwards.
                    ///
                    /// Check whatever needs no input, such as tables and invariants. An error rejects the revision, and its text is shown
                    /// to the user. The result must not depend on time.
                    #[allow(async_fn_in_trait)]
                    fn self_test() -> ::core::result::Result<(), _rt::String>;
                }
                #[doc(hidden)]
                macro_rules! __export_orlop_types_lifecycle_1_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:types/lifecycle@1.0.0#init")] unsafe extern "C" fn
                        export_init(arg0 : * mut u8, arg1 : usize,) -> * mut u8 { unsafe
                        { $($path_to_types)*:: _export_init_cabi::<$ty > (arg0, arg1) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:types/lifecycle@1.0.0#init")] unsafe extern "C"
                        fn _post_return_init(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_init::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:types/lifecycle@1.0.0#self-test")]
                        unsafe extern "C" fn export_self_test() -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_self_test_cabi::<$ty > () } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:types/lifecycle@1.0.0#self-test")] unsafe extern
                        "C" fn _post_return_self_test(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_self_test::<$ty > (arg0) } }
                        };
                    };
                }
                #[doc(hidden)]
                pub(crate) use __export_orlop_types_lifecycle_1_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea(
                    [::core::mem::MaybeUninit<
                        u8,
                    >; 3 * ::core::mem::size_of::<*const u8>()],
                );
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 3
                        * ::core::mem::size_of::<*const u8>()],
                );
            }
        }
    }
}
mod _rt {
    #![allow(dead_code, unused_imports, clippy::all)]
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
    pub use alloc_crate::alloc;
    pub unsafe fn string_lift(bytes: Vec<u8>) -> String {
        if cfg!(debug_assertions) {
            String::from_utf8(bytes).unwrap()
        } else {
            unsafe { String::from_utf8_unchecked(bytes) }
        }
    }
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
macro_rules! __export_rego_impl {
    ($ty:ident) => {
        self::export!($ty with_types_in self);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::extensions::interpreter::__export_orlop_extensions_interpreter_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::extensions::interpreter);
        $($path_to_types_root)*::
        exports::orlop::extensions::description::__export_orlop_extensions_description_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::extensions::description);
        $($path_to_types_root)*::
        exports::orlop::extensions::request_reads::__export_orlop_extensions_request_reads_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*::
        exports::orlop::extensions::request_reads); $($path_to_types_root)*::
        exports::orlop::types::lifecycle::__export_orlop_types_lifecycle_1_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::types::lifecycle);
        $($path_to_types_root)*::
        exports::orlop::admission::plugin::__export_orlop_admission_plugin_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::admission::plugin);
    };
}
#[doc(inline)]
pub(crate) use __export_rego_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(
    link_section = "component-type:wit-bindgen:0.61.1:orlop:rego:rego:encoded world"
)]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 912] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\x95\x06\x01A\x02\x01\
A\x0c\x01B\x02\x01@\x02\x05levely\x07messages\x01\0\x04\0\x03log\x01\0\x03\0\x15\
orlop:types/log@1.0.0\x05\0\x01B\x04\x01p}\x01j\0\x01s\x01@\x01\x06source\0\0\x01\
\x04\0\x04load\x01\x02\x04\0\"orlop:extensions/interpreter@1.0.0\x05\x01\x01B\x03\
\x01j\x01s\x01s\x01@\0\0\0\x04\0\x08describe\x01\x01\x04\0\"orlop:extensions/des\
cription@1.0.0\x05\x02\x01B\x06\x01ps\x01p\0\x01q\x03\x05paths\x01\x01\0\x09unch\
anged\0\0\x08stateful\x01s\0\x04\0\x05reads\x03\0\x02\x01@\0\0\x03\x04\0\x06late\
st\x01\x04\x04\0$orlop:extensions/request-reads@1.0.0\x05\x03\x01B\x06\x01p}\x01\
j\0\x01s\x01@\x01\x06config\0\0\x01\x04\0\x04init\x01\x02\x01@\0\0\x01\x04\0\x09\
self-test\x01\x03\x04\0\x1borlop:types/lifecycle@1.0.0\x05\x04\x01B\x11\x01p}\x01\
p\0\x01r\x0e\x09operationy\x05groups\x07versions\x08resources\x0bsubresources\x04\
kinds\x09namespaces\x04names\x07dry-run\x7f\x06object\0\x0aold-object\0\x07conte\
xt\x01\x0aattributes\0\x04seedw\x04\0\x07request\x03\0\x02\x01q\x04\x05allow\x01\
\0\0\x04deny\x01\0\0\x03ask\x01\0\0\x04fail\x01s\0\x04\0\x07outcome\x03\0\x04\x01\
o\x02ss\x01q\x02\x07warning\x01s\0\x10audit-annotation\x01\x06\0\x04\0\x07messag\
e\x03\0\x07\x01p\x08\x01r\x02\x07outcome\x05\x08messages\x09\x04\0\x07verdict\x03\
\0\x0a\x01p\x03\x01p\x0b\x01@\x01\x08requests\x0c\0\x0d\x04\0\x06mutate\x01\x0e\x04\
\0\x08validate\x01\x0e\x04\0\x1corlop:admission/plugin@2.0.0\x05\x05\x04\0\x0for\
lop:rego/rego\x04\0\x0b\x0a\x01\0\x04rego\x03\0\0\0G\x09producers\x01\x0cprocess\
ed-by\x02\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
