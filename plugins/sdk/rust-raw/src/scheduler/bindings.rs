//! Generated from `wit/scheduler` by `cargo xtask bindings`; not to be edited.

#[allow(dead_code, clippy::all)]
pub mod exports {
    pub mod orlop {
        pub mod scheduler {
            /// The interface that every scheduler plugin exports. All functions must be exported, but those of hooks that the manifest
            /// does not declare are never called.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod plugin {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// Columns are numbered. New ones may be added in minor versions; a plugin is sent only those
                /// that its manifest names.
                ///
                /// | number | name in the manifest | type | meaning |
                /// |---|---|---|---|
                /// | 1 | `allocatable.cpu` | s64 | milli-CPU |
                /// | 2 | `allocatable.memory` | s64 | bytes |
                /// | 3 | `allocatable.ephemeral-storage` | s64 | bytes |
                /// | 4 | `allocatable.pods` | s64 | number of pods |
                /// | 5 | `requested.cpu` | s64 | milli-CPU, sum over the pods placed there |
                /// | 6 | `requested.memory` | s64 | bytes |
                /// | 7 | `requested.ephemeral-storage` | s64 | bytes |
                /// | 8 | `requested.pods` | s64 | number of pods placed there |
                /// | 9 | `requested.nonzero-cpu` | s64 | as 5; containers without a request count 100 |
                /// | 10 | `requested.nonzero-memory` | s64 | as 6; containers without a request count 200 MiB |
                /// | 11 | `usage.cpu` | s64 | measured milli-CPU of the whole node; 0 if unknown |
                /// | 12 | `usage.memory` | s64 | measured working set of the whole node in bytes; 0 if unknown |
                /// | 13 | `usage.unmeasured-cpu` | s64 | as 9, for the pods that are too new to be part of the measurement |
                /// | 14 | `usage.unmeasured-memory` | s64 | as 10, for the same pods |
                /// | 15 | `usage.unmeasured-pods` | s64 | number of these pods |
                /// | 32 | `node.name` | u32 | entry of dictionary 1 |
                /// | 33 | `node.unschedulable` | u32 | 1 if `spec.unschedulable` is true, otherwise 0 |
                /// | 34 | `node.taints` | u32 | entry of dictionary 3 |
                /// | 35 | `node.zone` | u32 | entry of dictionary 4 |
                /// | 36 | `usage.known` | u32 | 1 if the node has a recent measurement, otherwise 0 |
                /// | 64 | `node.labels` | list | entries of dictionary 2, ascending |
                /// | 65 | `node.images` | list | entries of dictionary 5, one per name of each image |
                /// | 66 | `node.image-sizes` | list | bytes, in the order of column 65 |
                /// | 67 | `node.host-ports` | list | used host ports: entry of dictionary 6 * 2^32 + protocol * 2^16 + port; protocol 0 TCP, 1 UDP, 2 SCTP; ascending |
                /// | 68 | `node.pods` | list | one entry of dictionary 8 for each pod placed there, ascending |
                /// | 69 | `node.declared-features` | list | entries of dictionary 9, ascending |
                /// | 256 + 2k | `extended` | s64 | allocatable units of the extended resource that is entry k of dictionary 7 |
                /// | 257 + 2k | `extended` | s64 | requested units of the same |
                ///
                /// `extended` in the manifest selects all columns from 256 on. Such a column appears when a node first offers the
                /// resource or a pod first requests it, and is 0 for nodes without it. Once 64 resources have columns, only nodes add
                /// more. A full sync may remove the columns of a resource that no node offers and no pod requests.
                ///
                /// The host reads `metrics.k8s.io` only while an enabled plugin declares a `usage` column. A pod is *unmeasured* from
                /// its placement until the first measurement that is taken at least 60 s after it started. While the host evaluates
                /// moving a pod, it subtracts the pod from columns 13 to 15, which can then be negative. `overlay.filter` receives the
                /// `usage` columns unchanged.
                #[derive(Clone)]
                pub struct S64Column {
                    pub column: u32,
                    /// One value per entry of `delta.rows`.
                    pub values: _rt::Vec<i64>,
                }
                impl ::core::fmt::Debug for S64Column {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("S64Column")
                            .field("column", &self.column)
                            .field("values", &self.values)
                            .finish()
                    }
                }
                /// See `s64-column`.
                #[derive(Clone)]
                pub struct U32Column {
                    pub column: u32,
                    /// One value per entry of `delta.rows`.
                    pub values: _rt::Vec<u32>,
                }
                impl ::core::fmt::Debug for U32Column {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("U32Column")
                            .field("column", &self.column)
                            .field("values", &self.values)
                            .finish()
                    }
                }
                /// A column whose cells are lists: the cell of `rows[i]` is
                /// `values[offsets[i] .. offsets[i + 1]]`.
                #[derive(Clone)]
                pub struct ListColumn {
                    pub column: u32,
                    /// Has one more item than `delta.rows`, starts with 0, and never decreases.
                    pub offsets: _rt::Vec<u32>,
                    pub values: _rt::Vec<u64>,
                }
                impl ::core::fmt::Debug for ListColumn {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("ListColumn")
                            .field("column", &self.column)
                            .field("offsets", &self.offsets)
                            .field("values", &self.values)
                            .finish()
                    }
                }
                /// New entries of a dictionary. Entries are numbered from 0, and are never changed or removed until the next full sync.
                /// A dictionary is sent if a declared column refers to it.
                ///
                /// | number | entries |
                /// |---|---|
                /// | 1 | node names |
                /// | 2 | labels, as `key=value` (a key holds no `=`) |
                /// | 3 | taint sets, as JSON: `[{"key":"k","value":"v","effect":"NoSchedule"}]`; entry 0 is `[]` |
                /// | 4 | zones, as `region/zone` from the topology labels; entry 0 is the empty string |
                /// | 5 | image names, with tag or digest, as in `status.images` |
                /// | 6 | host IPs; entry 0 is `0.0.0.0`, which stands for all |
                /// | 7 | names of extended resources |
                /// | 8 | placed pods, as JSON with the fields of `placedPodFields` |
                /// | 9 | features that nodes declare, as in `status.declaredFeatures` |
                #[derive(Clone)]
                pub struct Dictionary {
                    pub dictionary: u32,
                    /// Number of the first of `entries`.
                    pub first: u32,
                    pub entries: _rt::Vec<_rt::String>,
                }
                impl ::core::fmt::Debug for Dictionary {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Dictionary")
                            .field("dictionary", &self.dictionary)
                            .field("first", &self.first)
                            .field("entries", &self.entries)
                            .finish()
                    }
                }
                /// The changes since the last `sync`. A delta can have new dictionary entries without rows or columns, even with
                /// `full`. Columns can be in any order, so look them up by number.
                #[derive(Clone)]
                pub struct Delta {
                    /// Drop the mirror and the dictionaries first; prepared classes stay.
                    pub full: bool,
                    /// The new number of slots. It only grows, except with `full`. New slots are empty until they appear in `rows`.
                    pub slots: u32,
                    /// The rows that follow, strictly ascending.
                    pub rows: _rt::Vec<u32>,
                    /// Bit i tells whether slot `rows[i]` holds a node. The values of an empty slot are 0 and
                    /// empty lists.
                    pub live: _rt::Vec<u64>,
                    /// Sent before any row refers to them.
                    pub dictionaries: _rt::Vec<Dictionary>,
                    pub s64_columns: _rt::Vec<S64Column>,
                    pub u32_columns: _rt::Vec<U32Column>,
                    pub list_columns: _rt::Vec<ListColumn>,
                }
                impl ::core::fmt::Debug for Delta {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Delta")
                            .field("full", &self.full)
                            .field("slots", &self.slots)
                            .field("rows", &self.rows)
                            .field("live", &self.live)
                            .field("dictionaries", &self.dictionaries)
                            .field("s64-columns", &self.s64_columns)
                            .field("u32-columns", &self.u32_columns)
                            .field("list-columns", &self.list_columns)
                            .finish()
                    }
                }
                /// The result of `sync`.
                #[derive(Clone)]
                pub struct Synced {
                    /// The checksum of the mirror, or 0 if the plugin does not keep one. If it differs from the host's, the host sends
                    /// a full sync. Two consecutive mismatches are a failure.
                    ///
                    /// It is the wrapping sum of `mix(slot, column, value)` over all cells of live slots of the
                    /// declared columns. `mix`: x = value XOR (slot * 0x9E3779B97F4A7C15) XOR
                    /// (column * 0xC2B2AE3D27D4EB4F); x = (x XOR (x >> 32)) * 0xD6E8FEB86659FD93;
                    /// x = x XOR (x >> 32); all wrapping, on 64 bits. The value of a list cell is h, starting at
                    /// the length and going through its items by h = (h XOR item) * 0x100000001B3. Cells of `extended`
                    /// columns that are 0 are left out of the sum.
                    pub checksum: u64,
                    /// Prepared classes whose results may have changed for rows outside the delta. The host evaluates them again for
                    /// all nodes. For other classes, only the results for the delta's rows may change. The single entry 0, which is not
                    /// a valid class, means all classes. A stale class whose `prepare` set bit 6 is prepared again first.
                    pub stale: _rt::Vec<u32>,
                }
                impl ::core::fmt::Debug for Synced {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Synced")
                            .field("checksum", &self.checksum)
                            .field("stale", &self.stale)
                            .finish()
                    }
                }
                /// The result of `prepare`.
                #[derive(Clone)]
                pub struct Prepared {
                    /// - Bit 0: every node passes the filter, so `filter` is not called for this class.
                    /// - Bit 1: the score is 0 for every node (100 with `normalize: reverse`), so `score`, `score-raw` and `normalize`
                    ///   are not called.
                    /// - Bit 2: no node is feasible, regardless of its state. `message` gives the reason.
                    /// - Bit 3, with bit 2: preemption cannot help.
                    /// - Bit 4: the result depends on watched objects, so `prepare` is called again after they change.
                    /// - Bit 5: do not call the hooks of `placing` for pods of this class.
                    /// - Bit 6: bits 0 and 1 apply only until the class is stale, when `prepare` is called again. This lets a plugin
                    ///   skip a class while nothing in the cluster affects it. `overlay.filter` is still called, because hypothetical
                    ///   pods may affect it.
                    ///
                    /// A result with bits 0 and 1 and without bits 4 and 6 must depend only on `pod`. The host can reuse it for other
                    /// classes with the same fields, without informing the plugin. All other bits are reserved and must be 0.
                    pub flags: u32,
                    /// Empty without bit 2.
                    pub message: _rt::String,
                }
                impl ::core::fmt::Debug for Prepared {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Prepared")
                            .field("flags", &self.flags)
                            .field("message", &self.message)
                            .finish()
                    }
                }
                /// Why a node was rejected.
                #[derive(Clone)]
                pub struct Reason {
                    /// What `kubectl describe pod` shows after the number of nodes, such as `Insufficient cpu`.
                    pub text: _rt::String,
                    /// 0: evicting pods from the node could help. 1: it cannot. Other values are reserved.
                    pub code: u32,
                }
                impl ::core::fmt::Debug for Reason {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Reason").field("text", &self.text).field("code", &self.code).finish()
                    }
                }
                /// The result of `explain`. The reasons for `rows[i]` are `reasons[r]` for r in `refs[offsets[i] .. offsets[i + 1]]`.
                #[derive(Clone)]
                pub struct Explanation {
                    pub reasons: _rt::Vec<Reason>,
                    /// Has one more item than the requested rows. It starts with 0, ends with the length of `refs`, and never
                    /// decreases.
                    pub offsets: _rt::Vec<u32>,
                    pub refs: _rt::Vec<u32>,
                }
                impl ::core::fmt::Debug for Explanation {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Explanation")
                            .field("reasons", &self.reasons)
                            .field("offsets", &self.offsets)
                            .field("refs", &self.refs)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_sync_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: i32,
                    arg2: *mut u8,
                    arg3: usize,
                    arg4: *mut u8,
                    arg5: usize,
                    arg6: *mut u8,
                    arg7: usize,
                    arg8: *mut u8,
                    arg9: usize,
                    arg10: *mut u8,
                    arg11: usize,
                    arg12: *mut u8,
                    arg13: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result29 = {
                            let len0 = arg3;
                            let len1 = arg5;
                            let base10 = arg6;
                            let len10 = arg7;
                            let mut result10 = _rt::Vec::with_capacity(len10);
                            for i in 0..len10 {
                                let base = base10.add(i * (8 + 2 * ::core::mem::size_of::<*const u8>()));
                                let e10 = {
                                    let l2 = *base.add(0).cast::<i32>();
                                    let l3 = *base.add(4).cast::<i32>();
                                    let l4 = *base.add(8).cast::<*mut u8>();
                                    let l5 = *base
                                        .add(8 + 1 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let base9 = l4;
                                    let len9 = l5;
                                    let mut result9 = _rt::Vec::with_capacity(len9);
                                    for i in 0..len9 {
                                        let base = base9.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                        let e9 = {
                                            let l6 = *base.add(0).cast::<*mut u8>();
                                            let l7 = *base
                                                .add(::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len8 = l7;
                                            let bytes8 = _rt::Vec::from_raw_parts(l6.cast(), len8, len8);
                                            _rt::string_lift(bytes8)
                                        };
                                        result9.push(e9);
                                    }
                                    _rt::cabi_dealloc(
                                        base9,
                                        len9 * (2 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    );
                                    Dictionary { dictionary: l2 as u32, first: l3 as u32, entries: result9 }
                                };
                                result10.push(e10);
                            }
                            _rt::cabi_dealloc(
                                base10,
                                len10 * (8 + 2 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let base15 = arg8;
                            let len15 = arg9;
                            let mut result15 = _rt::Vec::with_capacity(len15);
                            for i in 0..len15 {
                                let base = base15.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                                let e15 = {
                                    let l11 = *base.add(0).cast::<i32>();
                                    let l12 =
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l13 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len14 = l13;
                                    S64Column {
                                        column: l11 as u32,
                                        values: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l12.cast(),
                                            len14,
                                            len14,
                                        )),
                                    }
                                };
                                result15.push(e15);
                            }
                            _rt::cabi_dealloc(
                                base15,
                                len15 * (3 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let base20 = arg10;
                            let len20 = arg11;
                            let mut result20 = _rt::Vec::with_capacity(len20);
                            for i in 0..len20 {
                                let base = base20.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                                let e20 = {
                                    let l16 = *base.add(0).cast::<i32>();
                                    let l17 =
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l18 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len19 = l18;
                                    U32Column {
                                        column: l16 as u32,
                                        values: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l17.cast(),
                                            len19,
                                            len19,
                                        )),
                                    }
                                };
                                result20.push(e20);
                            }
                            _rt::cabi_dealloc(
                                base20,
                                len20 * (3 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let base28 = arg12;
                            let len28 = arg13;
                            let mut result28 = _rt::Vec::with_capacity(len28);
                            for i in 0..len28 {
                                let base = base28.add(i * (5 * ::core::mem::size_of::<*const u8>()));
                                let e28 = {
                                    let l21 = *base.add(0).cast::<i32>();
                                    let l22 =
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l23 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len24 = l23;
                                    let l25 =
                                        *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l26 =
                                        *base.add(4 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len27 = l26;
                                    ListColumn {
                                        column: l21 as u32,
                                        offsets: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l22.cast(),
                                            len24,
                                            len24,
                                        )),
                                        values: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l25.cast(),
                                            len27,
                                            len27,
                                        )),
                                    }
                                };
                                result28.push(e28);
                            }
                            _rt::cabi_dealloc(
                                base28,
                                len28 * (5 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            T_::sync(Delta {
                                full: _rt::bool_lift(arg0 as u8),
                                slots: arg1 as u32,
                                rows: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg2.cast(),
                                    len0,
                                    len0,
                                )),
                                live: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg4.cast(),
                                    len1,
                                    len1,
                                )),
                                dictionaries: result10,
                                s64_columns: result15,
                                u32_columns: result20,
                                list_columns: result28,
                            })
                        };
                        let ptr30 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let Synced { checksum: checksum31, stale: stale31 } = result29;
                        *ptr30.add(0).cast::<i64>() = _rt::as_i64(checksum31);
                        let vec32 = <_ as Into<_rt::Vec<_>>>::into(stale31).into_boxed_slice();
                        let ptr32 = vec32.as_ptr().cast::<u8>();
                        let len32 = vec32.len();
                        ::core::mem::forget(vec32);
                        *ptr30.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len32;
                        *ptr30.add(8).cast::<*mut u8>() = ptr32.cast_mut();
                        ptr30
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_sync<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(8).cast::<*mut u8>();
                        let l1 = *arg0.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 4, 4);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_prepare_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg2;
                            T_::prepare(
                                arg0 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg1.cast(),
                                    len0,
                                    len0,
                                )),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result1 {
                            Ok(e) => {
                                *ptr2.add(0).cast::<u8>() = (0i32) as u8;
                                let Prepared { flags: flags3, message: message3 } = e;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<i32>() =
                                    _rt::as_i32(flags3);
                                let vec4 = (message3.into_bytes()).into_boxed_slice();
                                let ptr4 = vec4.as_ptr().cast::<u8>();
                                let len4 = vec4.len();
                                ::core::mem::forget(vec4);
                                *ptr2.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len4;
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr4.cast_mut();
                            }
                            Err(e) => {
                                *ptr2.add(0).cast::<u8>() = (1i32) as u8;
                                let vec5 = (e.into_bytes()).into_boxed_slice();
                                let ptr5 = vec5.as_ptr().cast::<u8>();
                                let len5 = vec5.len();
                                ::core::mem::forget(vec5);
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len5;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr5.cast_mut();
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_prepare<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = i32::from(*arg0.add(0).cast::<u8>());
                        match l0 {
                            0 => {
                                let l1 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l2 = *arg0.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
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
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_release_cabi<T_: Guest>(arg0: i32) {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        {
                            T_::release(arg0 as u32)
                        };
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_filter_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg2;
                            T_::filter(
                                arg0 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg1.cast(),
                                    len0,
                                    len0,
                                )),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec3 = <_ as Into<_rt::Vec<_>>>::into(result1).into_boxed_slice();
                        let ptr3 = vec3.as_ptr().cast::<u8>();
                        let len3 = vec3.len();
                        ::core::mem::forget(vec3);
                        *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                        *ptr2.add(0).cast::<*mut u8>() = ptr3.cast_mut();
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_filter<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 8, 8);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_score_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg2;
                            T_::score(
                                arg0 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg1.cast(),
                                    len0,
                                    len0,
                                )),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec3 = <_ as Into<_rt::Vec<_>>>::into(result1).into_boxed_slice();
                        let ptr3 = vec3.as_ptr().cast::<u8>();
                        let len3 = vec3.len();
                        ::core::mem::forget(vec3);
                        *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                        *ptr2.add(0).cast::<*mut u8>() = ptr3.cast_mut();
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_score<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 1, 1);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_score_raw_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg2;
                            T_::score_raw(
                                arg0 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg1.cast(),
                                    len0,
                                    len0,
                                )),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec3 = <_ as Into<_rt::Vec<_>>>::into(result1).into_boxed_slice();
                        let ptr3 = vec3.as_ptr().cast::<u8>();
                        let len3 = vec3.len();
                        ::core::mem::forget(vec3);
                        *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                        *ptr2.add(0).cast::<*mut u8>() = ptr3.cast_mut();
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_score_raw<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 8, 8);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_normalize_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result2 = {
                            let len0 = arg2;
                            let len1 = arg4;
                            T_::normalize(
                                arg0 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg1.cast(),
                                    len0,
                                    len0,
                                )),
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg3.cast(),
                                    len1,
                                    len1,
                                )),
                            )
                        };
                        let ptr3 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec4 = <_ as Into<_rt::Vec<_>>>::into(result2).into_boxed_slice();
                        let ptr4 = vec4.as_ptr().cast::<u8>();
                        let len4 = vec4.len();
                        ::core::mem::forget(vec4);
                        *ptr3.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len4;
                        *ptr3.add(0).cast::<*mut u8>() = ptr4.cast_mut();
                        ptr3
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_normalize<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 1, 1);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_explain_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg2;
                            T_::explain(
                                arg0 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg1.cast(),
                                    len0,
                                    len0,
                                )),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let Explanation { reasons: reasons3, offsets: offsets3, refs: refs3 } = result1;
                        let vec6 = reasons3;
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
                                let Reason { text: text4, code: code4 } = e;
                                let vec5 = (text4.into_bytes()).into_boxed_slice();
                                let ptr5 = vec5.as_ptr().cast::<u8>();
                                let len5 = vec5.len();
                                ::core::mem::forget(vec5);
                                *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len5;
                                *base.add(0).cast::<*mut u8>() = ptr5.cast_mut();
                                *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<i32>() =
                                    _rt::as_i32(code4);
                            }
                        }
                        *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len6;
                        *ptr2.add(0).cast::<*mut u8>() = result6;
                        let vec7 = <_ as Into<_rt::Vec<_>>>::into(offsets3).into_boxed_slice();
                        let ptr7 = vec7.as_ptr().cast::<u8>();
                        let len7 = vec7.len();
                        ::core::mem::forget(vec7);
                        *ptr2.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len7;
                        *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                            ptr7.cast_mut();
                        let vec8 = <_ as Into<_rt::Vec<_>>>::into(refs3).into_boxed_slice();
                        let ptr8 = vec8.as_ptr().cast::<u8>();
                        let len8 = vec8.len();
                        ::core::mem::forget(vec8);
                        *ptr2.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len8;
                        *ptr2.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                            ptr8.cast_mut();
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_explain<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base4 = l0;
                        let len4 = l1;
                        for i in 0..len4 {
                            let base = base4.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l2 = *base.add(0).cast::<*mut u8>();
                                let l3 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l2, l3, 1);
                            }
                        }
                        _rt::cabi_dealloc(
                            base4,
                            len4 * (3 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                        let l5 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l6 = *arg0.add(3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base7 = l5;
                        let len7 = l6;
                        _rt::cabi_dealloc(base7, len7 * 4, 4);
                        let l8 = *arg0.add(4 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l9 = *arg0.add(5 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base10 = l8;
                        let len10 = l9;
                        _rt::cabi_dealloc(base10, len10 * 4, 4);
                    }
                }
                pub trait Guest {
                    /// Applies a delta to the mirror.
                    #[allow(async_fn_in_trait)]
                    fn sync(delta: Delta) -> Synced;
                    /// Called before a class is evaluated. With bit 4 or 6, it can be called again for the same class without a `release`
                    /// in between. `pod` is JSON with the declared fields. `class` is never 0. An error leaves the pods of the class
                    /// Pending, with that text as the reason.
                    #[allow(async_fn_in_trait)]
                    fn prepare(
                        class: u32,
                        pod: _rt::Vec<u8>,
                    ) -> ::core::result::Result<Prepared, _rt::String>;
                    /// The class will not be evaluated again. Also called for a class for which `prepare` returned an error.
                    #[allow(async_fn_in_trait)]
                    fn release(class: u32) -> ();
                    /// Returns the feasible nodes. If `rows` is empty, the result is a bit set over all slots. Otherwise it is a bit set
                    /// over the positions in `rows`.
                    #[allow(async_fn_in_trait)]
                    fn filter(class: u32, rows: _rt::Vec<u32>) -> _rt::Vec<u64>;
                    /// Returns a score from 0 to 100 for each row, or for each slot if `rows` is empty. Values for empty slots and for
                    /// nodes that did not pass every filter are ignored. For a feasible node, a value above 100 is a failure.
                    #[allow(async_fn_in_trait)]
                    fn score(class: u32, rows: _rt::Vec<u32>) -> _rt::Vec<u8>;
                    /// Called instead of `score` if the manifest's `normalize` is not `none`. For a feasible node, a negative number is a
                    /// failure, except with `custom`.
                    #[allow(async_fn_in_trait)]
                    fn score_raw(class: u32, rows: _rt::Vec<u32>) -> _rt::Vec<i64>;
                    /// Only for `normalize: custom` and `wholeSet`. `feasible` is a bit set over slots. `raw` has the result of `score-raw`
                    /// for each slot, and is empty with `wholeSet`. Returns one byte, 0 to 100, for each slot. It is called again after
                    /// every `sync` with rows, even if `raw` is unchanged. A plugin with interdependent scores can therefore compute them
                    /// from its mirror, without reporting a class as stale.
                    #[allow(async_fn_in_trait)]
                    fn normalize(class: u32, feasible: _rt::Vec<u64>, raw: _rt::Vec<i64>) -> _rt::Vec<u8>;
                    /// Returns why `filter` rejected each of `rows`, which is never empty. A row without a reason is reported under the
                    /// plugin's name.
                    #[allow(async_fn_in_trait)]
                    fn explain(class: u32, rows: _rt::Vec<u32>) -> Explanation;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_plugin_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/plugin@2.0.0#sync")] unsafe extern "C" fn
                        export_sync(arg0 : i32, arg1 : i32, arg2 : * mut u8, arg3 :
                        usize, arg4 : * mut u8, arg5 : usize, arg6 : * mut u8, arg7 :
                        usize, arg8 : * mut u8, arg9 : usize, arg10 : * mut u8, arg11 :
                        usize, arg12 : * mut u8, arg13 : usize,) -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_sync_cabi::<$ty > (arg0, arg1, arg2,
                        arg3, arg4, arg5, arg6, arg7, arg8, arg9, arg10, arg11, arg12,
                        arg13) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/plugin@2.0.0#sync")] unsafe extern "C"
                        fn _post_return_sync(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_sync::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/plugin@2.0.0#prepare")]
                        unsafe extern "C" fn export_prepare(arg0 : i32, arg1 : * mut u8,
                        arg2 : usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_prepare_cabi::<$ty > (arg0, arg1, arg2) } } #[unsafe
                        (export_name = "cabi_post_orlop:scheduler/plugin@2.0.0#prepare")]
                        unsafe extern "C" fn _post_return_prepare(arg0 : * mut u8,) {
                        unsafe { $($path_to_types)*:: __post_return_prepare::<$ty >
                        (arg0) } } #[unsafe (export_name =
                        "orlop:scheduler/plugin@2.0.0#release")] unsafe extern "C" fn
                        export_release(arg0 : i32,) { unsafe { $($path_to_types)*::
                        _export_release_cabi::<$ty > (arg0) } } #[unsafe (export_name =
                        "orlop:scheduler/plugin@2.0.0#filter")] unsafe extern "C" fn
                        export_filter(arg0 : i32, arg1 : * mut u8, arg2 : usize,) -> *
                        mut u8 { unsafe { $($path_to_types)*:: _export_filter_cabi::<$ty
                        > (arg0, arg1, arg2) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/plugin@2.0.0#filter")] unsafe extern
                        "C" fn _post_return_filter(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_filter::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/plugin@2.0.0#score")]
                        unsafe extern "C" fn export_score(arg0 : i32, arg1 : * mut u8,
                        arg2 : usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_score_cabi::<$ty > (arg0, arg1, arg2) } } #[unsafe
                        (export_name = "cabi_post_orlop:scheduler/plugin@2.0.0#score")]
                        unsafe extern "C" fn _post_return_score(arg0 : * mut u8,) {
                        unsafe { $($path_to_types)*:: __post_return_score::<$ty > (arg0)
                        } } #[unsafe (export_name =
                        "orlop:scheduler/plugin@2.0.0#score-raw")] unsafe extern "C" fn
                        export_score_raw(arg0 : i32, arg1 : * mut u8, arg2 : usize,) -> *
                        mut u8 { unsafe { $($path_to_types)*::
                        _export_score_raw_cabi::<$ty > (arg0, arg1, arg2) } } #[unsafe
                        (export_name =
                        "cabi_post_orlop:scheduler/plugin@2.0.0#score-raw")] unsafe
                        extern "C" fn _post_return_score_raw(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_score_raw::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/plugin@2.0.0#normalize")] unsafe extern "C" fn
                        export_normalize(arg0 : i32, arg1 : * mut u8, arg2 : usize, arg3
                        : * mut u8, arg4 : usize,) -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_normalize_cabi::<$ty > (arg0, arg1,
                        arg2, arg3, arg4) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/plugin@2.0.0#normalize")] unsafe
                        extern "C" fn _post_return_normalize(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_normalize::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/plugin@2.0.0#explain")]
                        unsafe extern "C" fn export_explain(arg0 : i32, arg1 : * mut u8,
                        arg2 : usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_explain_cabi::<$ty > (arg0, arg1, arg2) } } #[unsafe
                        (export_name = "cabi_post_orlop:scheduler/plugin@2.0.0#explain")]
                        unsafe extern "C" fn _post_return_explain(arg0 : * mut u8,) {
                        unsafe { $($path_to_types)*:: __post_return_explain::<$ty >
                        (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_plugin_2_0_0_cabi;
                #[repr(align(8))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 6 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 6 * ::core::mem::size_of::<*const u8>()]);
            }
            /// Filters nodes with a hypothetical set of pods. Without this interface, the host assumes that preempting pods from a node
            /// does not change this plugin's result for it.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod overlay {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                pub type Delta = super::super::super::super::exports::orlop::scheduler::plugin::Delta;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_filter_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: i32,
                    arg2: i32,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: *mut u8,
                    arg10: usize,
                    arg11: *mut u8,
                    arg12: usize,
                    arg13: *mut u8,
                    arg14: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result29 = {
                            let len0 = arg4;
                            let len1 = arg6;
                            let base10 = arg7;
                            let len10 = arg8;
                            let mut result10 = _rt::Vec::with_capacity(len10);
                            for i in 0..len10 {
                                let base = base10.add(i * (8 + 2 * ::core::mem::size_of::<*const u8>()));
                                let e10 = {
                                    let l2 = *base.add(0).cast::<i32>();
                                    let l3 = *base.add(4).cast::<i32>();
                                    let l4 = *base.add(8).cast::<*mut u8>();
                                    let l5 = *base
                                        .add(8 + 1 * ::core::mem::size_of::<*const u8>())
                                        .cast::<usize>();
                                    let base9 = l4;
                                    let len9 = l5;
                                    let mut result9 = _rt::Vec::with_capacity(len9);
                                    for i in 0..len9 {
                                        let base = base9.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                        let e9 = {
                                            let l6 = *base.add(0).cast::<*mut u8>();
                                            let l7 = *base
                                                .add(::core::mem::size_of::<*const u8>())
                                                .cast::<usize>();
                                            let len8 = l7;
                                            let bytes8 = _rt::Vec::from_raw_parts(l6.cast(), len8, len8);
                                            _rt::string_lift(bytes8)
                                        };
                                        result9.push(e9);
                                    }
                                    _rt::cabi_dealloc(
                                        base9,
                                        len9 * (2 * ::core::mem::size_of::<*const u8>()),
                                        ::core::mem::size_of::<*const u8>(),
                                    );
                                    super::super::super::super::exports::orlop::scheduler::plugin::Dictionary {
                                        dictionary: l2 as u32,
                                        first: l3 as u32,
                                        entries: result9,
                                    }
                                };
                                result10.push(e10);
                            }
                            _rt::cabi_dealloc(
                                base10,
                                len10 * (8 + 2 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let base15 = arg9;
                            let len15 = arg10;
                            let mut result15 = _rt::Vec::with_capacity(len15);
                            for i in 0..len15 {
                                let base = base15.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                                let e15 = {
                                    let l11 = *base.add(0).cast::<i32>();
                                    let l12 =
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l13 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len14 = l13;
                                    super::super::super::super::exports::orlop::scheduler::plugin::S64Column {
                                        column: l11 as u32,
                                        values: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l12.cast(),
                                            len14,
                                            len14,
                                        )),
                                    }
                                };
                                result15.push(e15);
                            }
                            _rt::cabi_dealloc(
                                base15,
                                len15 * (3 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let base20 = arg11;
                            let len20 = arg12;
                            let mut result20 = _rt::Vec::with_capacity(len20);
                            for i in 0..len20 {
                                let base = base20.add(i * (3 * ::core::mem::size_of::<*const u8>()));
                                let e20 = {
                                    let l16 = *base.add(0).cast::<i32>();
                                    let l17 =
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l18 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len19 = l18;
                                    super::super::super::super::exports::orlop::scheduler::plugin::U32Column {
                                        column: l16 as u32,
                                        values: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l17.cast(),
                                            len19,
                                            len19,
                                        )),
                                    }
                                };
                                result20.push(e20);
                            }
                            _rt::cabi_dealloc(
                                base20,
                                len20 * (3 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            let base28 = arg13;
                            let len28 = arg14;
                            let mut result28 = _rt::Vec::with_capacity(len28);
                            for i in 0..len28 {
                                let base = base28.add(i * (5 * ::core::mem::size_of::<*const u8>()));
                                let e28 = {
                                    let l21 = *base.add(0).cast::<i32>();
                                    let l22 =
                                        *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l23 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len24 = l23;
                                    let l25 =
                                        *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l26 =
                                        *base.add(4 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len27 = l26;
                                    super::super::super::super::exports::orlop::scheduler::plugin::ListColumn {
                                        column: l21 as u32,
                                        offsets: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(
                                            _rt::Vec::from_raw_parts(l22.cast(), len24, len24),
                                        ),
                                        values: <_ as From<
                                            _rt::Vec<_>,
                                        >>::from(_rt::Vec::from_raw_parts(l25.cast(), len27, len27)),
                                    }
                                };
                                result28.push(e28);
                            }
                            _rt::cabi_dealloc(
                                base28,
                                len28 * (5 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            T_::filter(
                                arg0 as u32,
                                super::super::super::super::exports::orlop::scheduler::plugin::Delta {
                                    full: _rt::bool_lift(arg1 as u8),
                                    slots: arg2 as u32,
                                    rows: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        arg3.cast(),
                                        len0,
                                        len0,
                                    )),
                                    live: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        arg5.cast(),
                                        len1,
                                        len1,
                                    )),
                                    dictionaries: result10,
                                    s64_columns: result15,
                                    u32_columns: result20,
                                    list_columns: result28,
                                },
                            )
                        };
                        let ptr30 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec31 = <_ as Into<_rt::Vec<_>>>::into(result29).into_boxed_slice();
                        let ptr31 = vec31.as_ptr().cast::<u8>();
                        let len31 = vec31.len();
                        ::core::mem::forget(vec31);
                        *ptr30.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len31;
                        *ptr30.add(0).cast::<*mut u8>() = ptr31.cast_mut();
                        ptr30
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_filter<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 8, 8);
                    }
                }
                pub trait Guest {
                    /// Like `plugin.filter` for the rows of `delta`. Each row is evaluated on its own, as if it had the given values and
                    /// all other rows were as in the mirror. `delta` has all declared columns for its rows, and any new dictionary entries
                    /// that they need. Keep those entries, but do not change the mirror. The result is a bit set over the positions in
                    /// `delta.rows`, which need not be ascending here and can repeat a slot.
                    #[allow(async_fn_in_trait)]
                    fn filter(class: u32, delta: Delta) -> _rt::Vec<u64>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_overlay_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/overlay@2.0.0#filter")] unsafe extern "C" fn
                        export_filter(arg0 : i32, arg1 : i32, arg2 : i32, arg3 : * mut
                        u8, arg4 : usize, arg5 : * mut u8, arg6 : usize, arg7 : * mut u8,
                        arg8 : usize, arg9 : * mut u8, arg10 : usize, arg11 : * mut u8,
                        arg12 : usize, arg13 : * mut u8, arg14 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_filter_cabi::<$ty > (arg0,
                        arg1, arg2, arg3, arg4, arg5, arg6, arg7, arg8, arg9, arg10,
                        arg11, arg12, arg13, arg14) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/overlay@2.0.0#filter")] unsafe extern
                        "C" fn _post_return_filter(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_filter::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_overlay_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 2 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 2 * ::core::mem::size_of::<*const u8>()]);
            }
            /// Watched objects.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod objects {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// An object that was added, updated or deleted.
                #[derive(Clone)]
                pub struct Change {
                    /// Position in the manifest's `watches`.
                    pub watch: u32,
                    pub namespace: _rt::String,
                    pub name: _rt::String,
                    /// JSON with the declared fields; empty if the object was deleted.
                    pub object: _rt::Vec<u8>,
                }
                impl ::core::fmt::Debug for Change {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Change")
                            .field("watch", &self.watch)
                            .field("namespace", &self.namespace)
                            .field("name", &self.name)
                            .field("object", &self.object)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_update_cabi<T_: Guest>(
                    arg0: i32,
                    arg1: *mut u8,
                    arg2: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result11 = {
                            let base10 = arg1;
                            let len10 = arg2;
                            let mut result10 = _rt::Vec::with_capacity(len10);
                            for i in 0..len10 {
                                let base = base10.add(i * (7 * ::core::mem::size_of::<*const u8>()));
                                let e10 = {
                                    let l0 = *base.add(0).cast::<i32>();
                                    let l1 = *base.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l2 =
                                        *base.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len3 = l2;
                                    let bytes3 = _rt::Vec::from_raw_parts(l1.cast(), len3, len3);
                                    let l4 =
                                        *base.add(3 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l5 =
                                        *base.add(4 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len6 = l5;
                                    let bytes6 = _rt::Vec::from_raw_parts(l4.cast(), len6, len6);
                                    let l7 =
                                        *base.add(5 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                    let l8 =
                                        *base.add(6 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len9 = l8;
                                    Change {
                                        watch: l0 as u32,
                                        namespace: _rt::string_lift(bytes3),
                                        name: _rt::string_lift(bytes6),
                                        object: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            l7.cast(),
                                            len9,
                                            len9,
                                        )),
                                    }
                                };
                                result10.push(e10);
                            }
                            _rt::cabi_dealloc(
                                base10,
                                len10 * (7 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            T_::update(_rt::bool_lift(arg0 as u8), result10)
                        };
                        let ptr12 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec13 = <_ as Into<_rt::Vec<_>>>::into(result11).into_boxed_slice();
                        let ptr13 = vec13.as_ptr().cast::<u8>();
                        let len13 = vec13.len();
                        ::core::mem::forget(vec13);
                        *ptr12.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len13;
                        *ptr12.add(0).cast::<*mut u8>() = ptr13.cast_mut();
                        ptr12
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_update<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 4, 4);
                    }
                }
                pub trait Guest {
                    /// Applies changes. With `full`, discard all objects first; the complete set is in `changes`, and in the calls that
                    /// follow immediately if it is large. Nothing is evaluated until all of them have been sent.
                    ///
                    /// Returns the prepared classes whose results may have changed for any row, as in `synced.stale`. Classes whose
                    /// `prepare` set bit 4 are always prepared again, and need not be listed.
                    #[allow(async_fn_in_trait)]
                    fn update(full: bool, changes: _rt::Vec<Change>) -> _rt::Vec<u32>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_objects_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/objects@2.0.0#update")] unsafe extern "C" fn
                        export_update(arg0 : i32, arg1 : * mut u8, arg2 : usize,) -> *
                        mut u8 { unsafe { $($path_to_types)*:: _export_update_cabi::<$ty
                        > (arg0, arg1, arg2) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/objects@2.0.0#update")] unsafe extern
                        "C" fn _post_return_update(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_update::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_objects_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 2 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 2 * ::core::mem::size_of::<*const u8>()]);
            }
            /// The scheduling queue.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod queue {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_pre_enqueue_cabi<T_: Guest>(arg0: *mut u8, arg1: usize) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::pre_enqueue(<_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                arg0.cast(),
                                len0,
                                len0,
                            )))
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result1 {
                            Some(e) => {
                                *ptr2.add(0).cast::<u8>() = (1i32) as u8;
                                let vec3 = (e.into_bytes()).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr3.cast_mut();
                            }
                            None => {
                                *ptr2.add(0).cast::<u8>() = (0i32) as u8;
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_pre_enqueue<T_: Guest>(arg0: *mut u8) {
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
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_sort_key_cabi<T_: Guest>(arg0: *mut u8, arg1: usize) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::sort_key(<_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                arg0.cast(),
                                len0,
                                len0,
                            )))
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec3 = <_ as Into<_rt::Vec<_>>>::into(result1).into_boxed_slice();
                        let ptr3 = vec3.as_ptr().cast::<u8>();
                        let len3 = vec3.len();
                        ::core::mem::forget(vec3);
                        *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                        *ptr2.add(0).cast::<*mut u8>() = ptr3.cast_mut();
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_sort_key<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 8, 8);
                    }
                }
                pub trait Guest {
                    /// Returns nothing if the pod can be enqueued, and otherwise the reason. `pod` is JSON with the declared fields. Called
                    /// when the pod appears, when one of its declared fields changes, and after one of the manifest's `events`. The result
                    /// must depend only on the pod and the watched objects.
                    #[allow(async_fn_in_trait)]
                    fn pre_enqueue(pod: _rt::Vec<u8>) -> ::core::option::Option<_rt::String>;
                    /// Returns the pod's sort key, of at most 16 numbers. Keys are compared lexicographically, and the pod with the lower
                    /// key is scheduled first. Among equal keys, the pod that has waited longer goes first. Only one plugin in a profile
                    /// has this hook. The result must depend only on the pod.
                    #[allow(async_fn_in_trait)]
                    fn sort_key(pod: _rt::Vec<u8>) -> _rt::Vec<i64>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_queue_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/queue@2.0.0#pre-enqueue")] unsafe extern "C" fn
                        export_pre_enqueue(arg0 : * mut u8, arg1 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_pre_enqueue_cabi::<$ty >
                        (arg0, arg1) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/queue@2.0.0#pre-enqueue")] unsafe
                        extern "C" fn _post_return_pre_enqueue(arg0 : * mut u8,) { unsafe
                        { $($path_to_types)*:: __post_return_pre_enqueue::<$ty > (arg0) }
                        } #[unsafe (export_name =
                        "orlop:scheduler/queue@2.0.0#sort-key")] unsafe extern "C" fn
                        export_sort_key(arg0 : * mut u8, arg1 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_sort_key_cabi::<$ty >
                        (arg0, arg1) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/queue@2.0.0#sort-key")] unsafe extern
                        "C" fn _post_return_sort_key(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_sort_key::<$ty > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_queue_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 3 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 3 * ::core::mem::size_of::<*const u8>()]);
            }
            /// The steps from choosing a node to binding. Each call concerns one pod. A pod counts as *placed* as soon as its node is
            /// chosen, so a `sync` adds it to the mirror before `reserve` is called.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod placing {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// A pod and the node that was chosen for it.
                #[derive(Clone)]
                pub struct Placement {
                    /// The pod's number, which is the same in all calls for it and is never reused.
                    pub pod: u64,
                    pub namespace: _rt::String,
                    pub name: _rt::String,
                    pub uid: _rt::String,
                    /// JSON with the declared fields (`podFields`).
                    pub fields: _rt::Vec<u8>,
                    pub slot: u32,
                    pub node: _rt::String,
                }
                impl ::core::fmt::Debug for Placement {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Placement")
                            .field("pod", &self.pod)
                            .field("namespace", &self.namespace)
                            .field("name", &self.name)
                            .field("uid", &self.uid)
                            .field("fields", &self.fields)
                            .field("slot", &self.slot)
                            .field("node", &self.node)
                            .finish()
                    }
                }
                /// A decision about another pod that is waiting in `permit`.
                #[derive(Clone)]
                pub struct Decision {
                    /// The number from its placement. The number of a pod that is not waiting is ignored.
                    pub pod: u64,
                    /// 0: this plugin allows the pod. 2: the pod is rejected. Other values are reserved.
                    pub code: u32,
                    /// Why it is rejected.
                    pub message: _rt::String,
                }
                impl ::core::fmt::Debug for Decision {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Decision")
                            .field("pod", &self.pod)
                            .field("code", &self.code)
                            .field("message", &self.message)
                            .finish()
                    }
                }
                /// A decision about the pod.
                #[derive(Clone)]
                pub struct Verdict {
                    /// 0: allow. 1: wait. 2: reject. Other values are reserved.
                    pub code: u32,
                    /// With code 1: the timeout in milliseconds, up to 900,000, after which the pod is rejected.
                    pub timeout_milliseconds: u32,
                    /// Why it waits or is rejected.
                    pub message: _rt::String,
                }
                impl ::core::fmt::Debug for Verdict {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Verdict")
                            .field("code", &self.code)
                            .field("timeout-milliseconds", &self.timeout_milliseconds)
                            .field("message", &self.message)
                            .finish()
                    }
                }
                /// A write that the host makes as the plugin's own user. The manifest's `permissions` must request it, and the user
                /// must be authorized through RBAC or `spec.grants`. It is JSON like a write in a plan of `orlop:controller`, with `op`
                /// (`create`, `update`, `patch`, `delete`), `apiVersion`, `resource`, `namespace`, `name`, `subresource`, `body`,
                /// `uid`, `resourceVersion`, `strategicMerge` and `ignore`. A result can have at most 256.
                pub type Write = _rt::Vec<u8>;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_reserve_cabi<T_: Guest>(
                    arg0: i64,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: i32,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result5 = {
                            let len0 = arg2;
                            let bytes0 = _rt::Vec::from_raw_parts(arg1.cast(), len0, len0);
                            let len1 = arg4;
                            let bytes1 = _rt::Vec::from_raw_parts(arg3.cast(), len1, len1);
                            let len2 = arg6;
                            let bytes2 = _rt::Vec::from_raw_parts(arg5.cast(), len2, len2);
                            let len3 = arg8;
                            let len4 = arg11;
                            let bytes4 = _rt::Vec::from_raw_parts(arg10.cast(), len4, len4);
                            T_::reserve(Placement {
                                pod: arg0 as u64,
                                namespace: _rt::string_lift(bytes0),
                                name: _rt::string_lift(bytes1),
                                uid: _rt::string_lift(bytes2),
                                fields: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg7.cast(),
                                    len3,
                                    len3,
                                )),
                                slot: arg9 as u32,
                                node: _rt::string_lift(bytes4),
                            })
                        };
                        let ptr6 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result5 {
                            Ok(_) => {
                                *ptr6.add(0).cast::<u8>() = (0i32) as u8;
                            }
                            Err(e) => {
                                *ptr6.add(0).cast::<u8>() = (1i32) as u8;
                                let vec7 = (e.into_bytes()).into_boxed_slice();
                                let ptr7 = vec7.as_ptr().cast::<u8>();
                                let len7 = vec7.len();
                                ::core::mem::forget(vec7);
                                *ptr6.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len7;
                                *ptr6.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr7.cast_mut();
                            }
                        };
                        ptr6
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_reserve<T_: Guest>(arg0: *mut u8) {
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
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_unreserve_cabi<T_: Guest>(
                    arg0: i64,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: i32,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result5 = {
                            let len0 = arg2;
                            let bytes0 = _rt::Vec::from_raw_parts(arg1.cast(), len0, len0);
                            let len1 = arg4;
                            let bytes1 = _rt::Vec::from_raw_parts(arg3.cast(), len1, len1);
                            let len2 = arg6;
                            let bytes2 = _rt::Vec::from_raw_parts(arg5.cast(), len2, len2);
                            let len3 = arg8;
                            let len4 = arg11;
                            let bytes4 = _rt::Vec::from_raw_parts(arg10.cast(), len4, len4);
                            T_::unreserve(Placement {
                                pod: arg0 as u64,
                                namespace: _rt::string_lift(bytes0),
                                name: _rt::string_lift(bytes1),
                                uid: _rt::string_lift(bytes2),
                                fields: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg7.cast(),
                                    len3,
                                    len3,
                                )),
                                slot: arg9 as u32,
                                node: _rt::string_lift(bytes4),
                            })
                        };
                        let ptr6 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec9 = result5;
                        let len9 = vec9.len();
                        let layout9 = _rt::alloc::Layout::from_size_align(
                            vec9.len() * (16 + 2 * ::core::mem::size_of::<*const u8>()),
                            8,
                        )
                        .unwrap();
                        let (result9, _cleanup9) = wit_bindgen::rt::Cleanup::new(layout9);
                        if let Some(cleanup) = _cleanup9 {
                            cleanup.forget();
                        }
                        for (i, e) in vec9.into_iter().enumerate() {
                            let base = result9.add(i * (16 + 2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Decision { pod: pod7, code: code7, message: message7 } = e;
                                *base.add(0).cast::<i64>() = _rt::as_i64(pod7);
                                *base.add(8).cast::<i32>() = _rt::as_i32(code7);
                                let vec8 = (message7.into_bytes()).into_boxed_slice();
                                let ptr8 = vec8.as_ptr().cast::<u8>();
                                let len8 = vec8.len();
                                ::core::mem::forget(vec8);
                                *base.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len8;
                                *base.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr8.cast_mut();
                            }
                        }
                        *ptr6.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len9;
                        *ptr6.add(0).cast::<*mut u8>() = result9;
                        ptr6
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_unreserve<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base4 = l0;
                        let len4 = l1;
                        for i in 0..len4 {
                            let base = base4.add(i * (16 + 2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l2 =
                                    *base.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l3 =
                                    *base.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l2, l3, 1);
                            }
                        }
                        _rt::cabi_dealloc(base4, len4 * (16 + 2 * ::core::mem::size_of::<*const u8>()), 8);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_permit_cabi<T_: Guest>(
                    arg0: i64,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: i32,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result5 = {
                            let len0 = arg2;
                            let bytes0 = _rt::Vec::from_raw_parts(arg1.cast(), len0, len0);
                            let len1 = arg4;
                            let bytes1 = _rt::Vec::from_raw_parts(arg3.cast(), len1, len1);
                            let len2 = arg6;
                            let bytes2 = _rt::Vec::from_raw_parts(arg5.cast(), len2, len2);
                            let len3 = arg8;
                            let len4 = arg11;
                            let bytes4 = _rt::Vec::from_raw_parts(arg10.cast(), len4, len4);
                            T_::permit(Placement {
                                pod: arg0 as u64,
                                namespace: _rt::string_lift(bytes0),
                                name: _rt::string_lift(bytes1),
                                uid: _rt::string_lift(bytes2),
                                fields: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg7.cast(),
                                    len3,
                                    len3,
                                )),
                                slot: arg9 as u32,
                                node: _rt::string_lift(bytes4),
                            })
                        };
                        let ptr6 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let (t7_0, t7_1) = result5;
                        let Verdict {
                            code: code8,
                            timeout_milliseconds: timeout_milliseconds8,
                            message: message8,
                        } = t7_0;
                        *ptr6.add(0).cast::<i32>() = _rt::as_i32(code8);
                        *ptr6.add(4).cast::<i32>() = _rt::as_i32(timeout_milliseconds8);
                        let vec9 = (message8.into_bytes()).into_boxed_slice();
                        let ptr9 = vec9.as_ptr().cast::<u8>();
                        let len9 = vec9.len();
                        ::core::mem::forget(vec9);
                        *ptr6.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len9;
                        *ptr6.add(8).cast::<*mut u8>() = ptr9.cast_mut();
                        let vec12 = t7_1;
                        let len12 = vec12.len();
                        let layout12 = _rt::alloc::Layout::from_size_align(
                            vec12.len() * (16 + 2 * ::core::mem::size_of::<*const u8>()),
                            8,
                        )
                        .unwrap();
                        let (result12, _cleanup12) = wit_bindgen::rt::Cleanup::new(layout12);
                        if let Some(cleanup) = _cleanup12 {
                            cleanup.forget();
                        }
                        for (i, e) in vec12.into_iter().enumerate() {
                            let base = result12.add(i * (16 + 2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let Decision { pod: pod10, code: code10, message: message10 } = e;
                                *base.add(0).cast::<i64>() = _rt::as_i64(pod10);
                                *base.add(8).cast::<i32>() = _rt::as_i32(code10);
                                let vec11 = (message10.into_bytes()).into_boxed_slice();
                                let ptr11 = vec11.as_ptr().cast::<u8>();
                                let len11 = vec11.len();
                                ::core::mem::forget(vec11);
                                *base.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() =
                                    len11;
                                *base.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr11.cast_mut();
                            }
                        }
                        *ptr6.add(8 + 3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len12;
                        *ptr6.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() = result12;
                        ptr6
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_permit<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(8).cast::<*mut u8>();
                        let l1 = *arg0.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        _rt::cabi_dealloc(l0, l1, 1);
                        let l2 = *arg0.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l3 = *arg0.add(8 + 3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base6 = l2;
                        let len6 = l3;
                        for i in 0..len6 {
                            let base = base6.add(i * (16 + 2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l4 =
                                    *base.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                                let l5 =
                                    *base.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                                _rt::cabi_dealloc(l4, l5, 1);
                            }
                        }
                        _rt::cabi_dealloc(base6, len6 * (16 + 2 * ::core::mem::size_of::<*const u8>()), 8);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_pre_bind_cabi<T_: Guest>(
                    arg0: i64,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: i32,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result5 = {
                            let len0 = arg2;
                            let bytes0 = _rt::Vec::from_raw_parts(arg1.cast(), len0, len0);
                            let len1 = arg4;
                            let bytes1 = _rt::Vec::from_raw_parts(arg3.cast(), len1, len1);
                            let len2 = arg6;
                            let bytes2 = _rt::Vec::from_raw_parts(arg5.cast(), len2, len2);
                            let len3 = arg8;
                            let len4 = arg11;
                            let bytes4 = _rt::Vec::from_raw_parts(arg10.cast(), len4, len4);
                            T_::pre_bind(Placement {
                                pod: arg0 as u64,
                                namespace: _rt::string_lift(bytes0),
                                name: _rt::string_lift(bytes1),
                                uid: _rt::string_lift(bytes2),
                                fields: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg7.cast(),
                                    len3,
                                    len3,
                                )),
                                slot: arg9 as u32,
                                node: _rt::string_lift(bytes4),
                            })
                        };
                        let ptr6 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let (t7_0, t7_1) = result5;
                        let Verdict {
                            code: code8,
                            timeout_milliseconds: timeout_milliseconds8,
                            message: message8,
                        } = t7_0;
                        *ptr6.add(0).cast::<i32>() = _rt::as_i32(code8);
                        *ptr6.add(4).cast::<i32>() = _rt::as_i32(timeout_milliseconds8);
                        let vec9 = (message8.into_bytes()).into_boxed_slice();
                        let ptr9 = vec9.as_ptr().cast::<u8>();
                        let len9 = vec9.len();
                        ::core::mem::forget(vec9);
                        *ptr6.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len9;
                        *ptr6.add(8).cast::<*mut u8>() = ptr9.cast_mut();
                        let vec11 = t7_1;
                        let len11 = vec11.len();
                        let layout11 = _rt::alloc::Layout::from_size_align(
                            vec11.len() * (2 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        )
                        .unwrap();
                        let (result11, _cleanup11) = wit_bindgen::rt::Cleanup::new(layout11);
                        if let Some(cleanup) = _cleanup11 {
                            cleanup.forget();
                        }
                        for (i, e) in vec11.into_iter().enumerate() {
                            let base = result11.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let vec10 = <_ as Into<_rt::Vec<_>>>::into(e).into_boxed_slice();
                                let ptr10 = vec10.as_ptr().cast::<u8>();
                                let len10 = vec10.len();
                                ::core::mem::forget(vec10);
                                *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len10;
                                *base.add(0).cast::<*mut u8>() = ptr10.cast_mut();
                            }
                        }
                        *ptr6.add(8 + 3 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len11;
                        *ptr6.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>() = result11;
                        ptr6
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_pre_bind<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(8).cast::<*mut u8>();
                        let l1 = *arg0.add(8 + 1 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        _rt::cabi_dealloc(l0, l1, 1);
                        let l2 = *arg0.add(8 + 2 * ::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l3 = *arg0.add(8 + 3 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base7 = l2;
                        let len7 = l3;
                        for i in 0..len7 {
                            let base = base7.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l4 = *base.add(0).cast::<*mut u8>();
                                let l5 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base6 = l4;
                                let len6 = l5;
                                _rt::cabi_dealloc(base6, len6 * 1, 1);
                            }
                        }
                        _rt::cabi_dealloc(
                            base7,
                            len7 * (2 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_bind_cabi<T_: Guest>(
                    arg0: i64,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: i32,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result5 = {
                            let len0 = arg2;
                            let bytes0 = _rt::Vec::from_raw_parts(arg1.cast(), len0, len0);
                            let len1 = arg4;
                            let bytes1 = _rt::Vec::from_raw_parts(arg3.cast(), len1, len1);
                            let len2 = arg6;
                            let bytes2 = _rt::Vec::from_raw_parts(arg5.cast(), len2, len2);
                            let len3 = arg8;
                            let len4 = arg11;
                            let bytes4 = _rt::Vec::from_raw_parts(arg10.cast(), len4, len4);
                            T_::bind(Placement {
                                pod: arg0 as u64,
                                namespace: _rt::string_lift(bytes0),
                                name: _rt::string_lift(bytes1),
                                uid: _rt::string_lift(bytes2),
                                fields: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg7.cast(),
                                    len3,
                                    len3,
                                )),
                                slot: arg9 as u32,
                                node: _rt::string_lift(bytes4),
                            })
                        };
                        let ptr6 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let (t7_0, t7_1) = result5;
                        *ptr6.add(0).cast::<i32>() = _rt::as_i32(t7_0);
                        let vec9 = t7_1;
                        let len9 = vec9.len();
                        let layout9 = _rt::alloc::Layout::from_size_align(
                            vec9.len() * (2 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        )
                        .unwrap();
                        let (result9, _cleanup9) = wit_bindgen::rt::Cleanup::new(layout9);
                        if let Some(cleanup) = _cleanup9 {
                            cleanup.forget();
                        }
                        for (i, e) in vec9.into_iter().enumerate() {
                            let base = result9.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let vec8 = <_ as Into<_rt::Vec<_>>>::into(e).into_boxed_slice();
                                let ptr8 = vec8.as_ptr().cast::<u8>();
                                let len8 = vec8.len();
                                ::core::mem::forget(vec8);
                                *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len8;
                                *base.add(0).cast::<*mut u8>() = ptr8.cast_mut();
                            }
                        }
                        *ptr6.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len9;
                        *ptr6.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() = result9;
                        ptr6
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_bind<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>();
                        let l1 = *arg0.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base5 = l0;
                        let len5 = l1;
                        for i in 0..len5 {
                            let base = base5.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                            {
                                let l2 = *base.add(0).cast::<*mut u8>();
                                let l3 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                let base4 = l2;
                                let len4 = l3;
                                _rt::cabi_dealloc(base4, len4 * 1, 1);
                            }
                        }
                        _rt::cabi_dealloc(
                            base5,
                            len5 * (2 * ::core::mem::size_of::<*const u8>()),
                            ::core::mem::size_of::<*const u8>(),
                        );
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_post_bind_cabi<T_: Guest>(
                    arg0: i64,
                    arg1: *mut u8,
                    arg2: usize,
                    arg3: *mut u8,
                    arg4: usize,
                    arg5: *mut u8,
                    arg6: usize,
                    arg7: *mut u8,
                    arg8: usize,
                    arg9: i32,
                    arg10: *mut u8,
                    arg11: usize,
                ) {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        {
                            let len0 = arg2;
                            let bytes0 = _rt::Vec::from_raw_parts(arg1.cast(), len0, len0);
                            let len1 = arg4;
                            let bytes1 = _rt::Vec::from_raw_parts(arg3.cast(), len1, len1);
                            let len2 = arg6;
                            let bytes2 = _rt::Vec::from_raw_parts(arg5.cast(), len2, len2);
                            let len3 = arg8;
                            let len4 = arg11;
                            let bytes4 = _rt::Vec::from_raw_parts(arg10.cast(), len4, len4);
                            T_::post_bind(Placement {
                                pod: arg0 as u64,
                                namespace: _rt::string_lift(bytes0),
                                name: _rt::string_lift(bytes1),
                                uid: _rt::string_lift(bytes2),
                                fields: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg7.cast(),
                                    len3,
                                    len3,
                                )),
                                slot: arg9 as u32,
                                node: _rt::string_lift(bytes4),
                            })
                        };
                    }
                }
                pub trait Guest {
                    /// Reserves what the pod needs on the node, in the plugin's own state. The mirror's `node.pods` and requested columns
                    /// already include the pod, so do not add it to them. After an error, the host calls `unreserve` and returns the pod to
                    /// the queue.
                    #[allow(async_fn_in_trait)]
                    fn reserve(placement: Placement) -> ::core::result::Result<(), _rt::String>;
                    /// Undoes `reserve`. It is also called if `reserve` of this or another plugin failed, even before this plugin was
                    /// called, and for plugins that have `permit` without `reserve`, so ignore unknown pods. Returns decisions about other
                    /// pods that are waiting in `permit`. Must not fail.
                    #[allow(async_fn_in_trait)]
                    fn unreserve(placement: Placement) -> _rt::Vec<Decision>;
                    /// Returns whether the pod can be bound now, and decisions about other waiting pods.
                    #[allow(async_fn_in_trait)]
                    fn permit(placement: Placement) -> (Verdict, _rt::Vec<Decision>);
                    /// Returns the work to do before the binding. The writes are made in order, regardless of the code, and again whenever
                    /// the host repeats the call, so they must be idempotent. If one fails, the pod is rejected. With code 1, the host
                    /// calls again after a watched object changes, and rejects the pod after the timeout, counted from the first call.
                    #[allow(async_fn_in_trait)]
                    fn pre_bind(placement: Placement) -> (Verdict, _rt::Vec<Write>);
                    /// Returns how to bind the pod. 0: the host binds it through the `binding` subresource. 1: this plugin skips the pod,
                    /// and the next plugin is called. 2: the returned writes bind it; there must be at least one, and none with the other
                    /// codes. Other codes are reserved. If every plugin in the profile returns 1, the pod returns to the queue.
                    #[allow(async_fn_in_trait)]
                    fn bind(placement: Placement) -> (u32, _rt::Vec<Write>);
                    /// Notifies the plugin that the pod is bound.
                    #[allow(async_fn_in_trait)]
                    fn post_bind(placement: Placement) -> ();
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_placing_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/placing@2.0.0#reserve")] unsafe extern "C" fn
                        export_reserve(arg0 : i64, arg1 : * mut u8, arg2 : usize, arg3 :
                        * mut u8, arg4 : usize, arg5 : * mut u8, arg6 : usize, arg7 : *
                        mut u8, arg8 : usize, arg9 : i32, arg10 : * mut u8, arg11 :
                        usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_reserve_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4, arg5,
                        arg6, arg7, arg8, arg9, arg10, arg11) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/placing@2.0.0#reserve")] unsafe extern
                        "C" fn _post_return_reserve(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_reserve::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/placing@2.0.0#unreserve")] unsafe extern "C" fn
                        export_unreserve(arg0 : i64, arg1 : * mut u8, arg2 : usize, arg3
                        : * mut u8, arg4 : usize, arg5 : * mut u8, arg6 : usize, arg7 : *
                        mut u8, arg8 : usize, arg9 : i32, arg10 : * mut u8, arg11 :
                        usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_unreserve_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4,
                        arg5, arg6, arg7, arg8, arg9, arg10, arg11) } } #[unsafe
                        (export_name =
                        "cabi_post_orlop:scheduler/placing@2.0.0#unreserve")] unsafe
                        extern "C" fn _post_return_unreserve(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_unreserve::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/placing@2.0.0#permit")]
                        unsafe extern "C" fn export_permit(arg0 : i64, arg1 : * mut u8,
                        arg2 : usize, arg3 : * mut u8, arg4 : usize, arg5 : * mut u8,
                        arg6 : usize, arg7 : * mut u8, arg8 : usize, arg9 : i32, arg10 :
                        * mut u8, arg11 : usize,) -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_permit_cabi::<$ty > (arg0, arg1,
                        arg2, arg3, arg4, arg5, arg6, arg7, arg8, arg9, arg10, arg11) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/placing@2.0.0#permit")] unsafe extern
                        "C" fn _post_return_permit(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_permit::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/placing@2.0.0#pre-bind")] unsafe extern "C" fn
                        export_pre_bind(arg0 : i64, arg1 : * mut u8, arg2 : usize, arg3 :
                        * mut u8, arg4 : usize, arg5 : * mut u8, arg6 : usize, arg7 : *
                        mut u8, arg8 : usize, arg9 : i32, arg10 : * mut u8, arg11 :
                        usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_pre_bind_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4,
                        arg5, arg6, arg7, arg8, arg9, arg10, arg11) } } #[unsafe
                        (export_name =
                        "cabi_post_orlop:scheduler/placing@2.0.0#pre-bind")] unsafe
                        extern "C" fn _post_return_pre_bind(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_pre_bind::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/placing@2.0.0#bind")]
                        unsafe extern "C" fn export_bind(arg0 : i64, arg1 : * mut u8,
                        arg2 : usize, arg3 : * mut u8, arg4 : usize, arg5 : * mut u8,
                        arg6 : usize, arg7 : * mut u8, arg8 : usize, arg9 : i32, arg10 :
                        * mut u8, arg11 : usize,) -> * mut u8 { unsafe {
                        $($path_to_types)*:: _export_bind_cabi::<$ty > (arg0, arg1, arg2,
                        arg3, arg4, arg5, arg6, arg7, arg8, arg9, arg10, arg11) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/placing@2.0.0#bind")] unsafe extern
                        "C" fn _post_return_bind(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_bind::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/placing@2.0.0#post-bind")] unsafe extern "C" fn
                        export_post_bind(arg0 : i64, arg1 : * mut u8, arg2 : usize, arg3
                        : * mut u8, arg4 : usize, arg5 : * mut u8, arg6 : usize, arg7 : *
                        mut u8, arg8 : usize, arg9 : i32, arg10 : * mut u8, arg11 :
                        usize,) { unsafe { $($path_to_types)*::
                        _export_post_bind_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4,
                        arg5, arg6, arg7, arg8, arg9, arg10, arg11) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_placing_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 8 + 4 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 8 + 4 * ::core::mem::size_of::<*const u8>()],
                );
            }
            /// Chooses pods to preempt so that a pod fits. The host finds the nodes on which preemption could help, which are those
            /// that no filter rejected as unresolvable. It calls every plugin's `overlay.filter` with and without each pod, tracks
            /// PodDisruptionBudgets, and evicts the victims. The plugin decides which pods can preempt, which pods can be victims, and
            /// which node is best.
            ///
            /// For an unschedulable pod, the host calls `eligible` once, `victims` for each batch of candidate nodes, and `choose`
            /// once. Only the first plugin with this hook in a profile is called.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod preemption {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// The lower-priority pods on candidate nodes, with the more important pods of each node first. Those of candidate i
                /// are at `offsets[i] .. offsets[i + 1]` in the other lists.
                #[derive(Clone)]
                pub struct Pods {
                    /// Has one more item than there are candidates.
                    pub offsets: _rt::Vec<u32>,
                    /// `spec.priority`.
                    pub priorities: _rt::Vec<i32>,
                    /// Start times in milliseconds since 1970-01-01T00:00:00Z; 2^63 - 1 for a pod that has not started.
                    pub started: _rt::Vec<i64>,
                    /// 1 if evicting the pod now would violate a PodDisruptionBudget, otherwise 0.
                    pub violating: _rt::Vec<u8>,
                    /// 1 if the pod is already being deleted, otherwise 0.
                    pub terminating: _rt::Vec<u8>,
                }
                impl ::core::fmt::Debug for Pods {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Pods")
                            .field("offsets", &self.offsets)
                            .field("priorities", &self.priorities)
                            .field("started", &self.started)
                            .field("violating", &self.violating)
                            .field("terminating", &self.terminating)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_eligible_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: i32,
                    arg3: i32,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::eligible(
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg0.cast(),
                                    len0,
                                    len0,
                                )),
                                arg2 as u32,
                                _rt::bool_lift(arg3 as u8),
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result1 {
                            Ok(e) => {
                                *ptr2.add(0).cast::<u8>() = (0i32) as u8;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<i32>() = _rt::as_i32(e);
                            }
                            Err(e) => {
                                *ptr2.add(0).cast::<u8>() = (1i32) as u8;
                                let vec3 = (e.into_bytes()).into_boxed_slice();
                                let ptr3 = vec3.as_ptr().cast::<u8>();
                                let len3 = vec3.len();
                                ::core::mem::forget(vec3);
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr3.cast_mut();
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_eligible<T_: Guest>(arg0: *mut u8) {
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
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_victims_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: *mut u8,
                    arg3: usize,
                    arg4: *mut u8,
                    arg5: usize,
                    arg6: *mut u8,
                    arg7: usize,
                    arg8: *mut u8,
                    arg9: usize,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result6 =
                            {
                                let len0 = arg1;
                                let len1 = arg3;
                                let len2 = arg5;
                                let len3 = arg7;
                                let len4 = arg9;
                                let len5 = arg11;
                                T_::victims(
                                    <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        arg0.cast(),
                                        len0,
                                        len0,
                                    )),
                                    Pods {
                                        offsets: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg2.cast(),
                                            len1,
                                            len1,
                                        )),
                                        priorities: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg4.cast(),
                                            len2,
                                            len2,
                                        )),
                                        started: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg6.cast(),
                                            len3,
                                            len3,
                                        )),
                                        violating: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg8.cast(),
                                            len4,
                                            len4,
                                        )),
                                        terminating: <_ as From<_rt::Vec<_>>>::from(
                                            _rt::Vec::from_raw_parts(arg10.cast(), len5, len5),
                                        ),
                                    },
                                )
                            };
                        let ptr7 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec8 = <_ as Into<_rt::Vec<_>>>::into(result6).into_boxed_slice();
                        let ptr8 = vec8.as_ptr().cast::<u8>();
                        let len8 = vec8.len();
                        ::core::mem::forget(vec8);
                        *ptr7.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len8;
                        *ptr7.add(0).cast::<*mut u8>() = ptr8.cast_mut();
                        ptr7
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_victims<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 4, 4);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_choose_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: *mut u8,
                    arg3: usize,
                    arg4: *mut u8,
                    arg5: usize,
                    arg6: *mut u8,
                    arg7: usize,
                    arg8: *mut u8,
                    arg9: usize,
                    arg10: *mut u8,
                    arg11: usize,
                ) -> i32 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result6 =
                            {
                                let len0 = arg1;
                                let len1 = arg3;
                                let len2 = arg5;
                                let len3 = arg7;
                                let len4 = arg9;
                                let len5 = arg11;
                                T_::choose(
                                    <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                        arg0.cast(),
                                        len0,
                                        len0,
                                    )),
                                    Pods {
                                        offsets: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg2.cast(),
                                            len1,
                                            len1,
                                        )),
                                        priorities: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg4.cast(),
                                            len2,
                                            len2,
                                        )),
                                        started: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg6.cast(),
                                            len3,
                                            len3,
                                        )),
                                        violating: <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                            arg8.cast(),
                                            len4,
                                            len4,
                                        )),
                                        terminating: <_ as From<_rt::Vec<_>>>::from(
                                            _rt::Vec::from_raw_parts(arg10.cast(), len5, len5),
                                        ),
                                    },
                                )
                            };
                        _rt::as_i32(result6)
                    }
                }
                pub trait Guest {
                    /// Returns the maximum number of nodes to try, or an error with the reason why the pod cannot preempt others. `nodes`
                    /// is the number of nodes on which preemption could help. `pod` is JSON with the declared fields. `terminating` is true
                    /// if lower-priority pods are being deleted on the node that was nominated for this pod earlier.
                    #[allow(async_fn_in_trait)]
                    fn eligible(
                        pod: _rt::Vec<u8>,
                        nodes: u32,
                        terminating: bool,
                    ) -> ::core::result::Result<u32, _rt::String>;
                    /// Returns the positions of the pods that can be evicted, candidate by candidate, in the order in which the host should
                    /// try to spare them. It is called for nodes on which the pod fits without all of these pods. The host removes the
                    /// evictable pods, and if the pod then fits, adds them back one by one as long as it still fits.
                    #[allow(async_fn_in_trait)]
                    fn victims(pod: _rt::Vec<u8>, pods: Pods) -> _rt::Vec<u32>;
                    /// Returns the position of the best candidate, given the remaining victims on each.
                    #[allow(async_fn_in_trait)]
                    fn choose(pod: _rt::Vec<u8>, victims: Pods) -> u32;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_preemption_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/preemption@2.0.0#eligible")] unsafe extern "C"
                        fn export_eligible(arg0 : * mut u8, arg1 : usize, arg2 : i32,
                        arg3 : i32,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_eligible_cabi::<$ty > (arg0, arg1, arg2, arg3) } }
                        #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/preemption@2.0.0#eligible")] unsafe
                        extern "C" fn _post_return_eligible(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_eligible::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/preemption@2.0.0#victims")] unsafe extern "C" fn
                        export_victims(arg0 : * mut u8, arg1 : usize, arg2 : * mut u8,
                        arg3 : usize, arg4 : * mut u8, arg5 : usize, arg6 : * mut u8,
                        arg7 : usize, arg8 : * mut u8, arg9 : usize, arg10 : * mut u8,
                        arg11 : usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_victims_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4, arg5,
                        arg6, arg7, arg8, arg9, arg10, arg11) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/preemption@2.0.0#victims")] unsafe
                        extern "C" fn _post_return_victims(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_victims::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/preemption@2.0.0#choose")] unsafe extern "C" fn
                        export_choose(arg0 : * mut u8, arg1 : usize, arg2 : * mut u8,
                        arg3 : usize, arg4 : * mut u8, arg5 : usize, arg6 : * mut u8,
                        arg7 : usize, arg8 : * mut u8, arg9 : usize, arg10 : * mut u8,
                        arg11 : usize,) -> i32 { unsafe { $($path_to_types)*::
                        _export_choose_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4, arg5,
                        arg6, arg7, arg8, arg9, arg10, arg11) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_preemption_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 3 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea =
                    _RetArea([::core::mem::MaybeUninit::uninit(); 3 * ::core::mem::size_of::<*const u8>()]);
            }
            /// Moves running pods to better nodes. The host evaluates a pod with the profile's filter and score plugins as if it were
            /// not placed, and evicts it through the Eviction API. The plugin decides which pods may move and what gain is enough. If
            /// several plugins in a profile have this hook, all must agree, and the strictest value of each setting applies.
            ///
            /// Whatever the plugin returns, the host moves only a ready pod that a controller will recreate, and only to a feasible
            /// node. It never moves a DaemonSet pod, a static pod or a pod that opts out, and never violates a PodDisruptionBudget.
            /// The replacement of a moved pod is moved again only for at least twice the gain.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod rebalancing {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                /// The limits on rebalancing.
                #[repr(C)]
                #[derive(Clone, Copy)]
                pub struct Limits {
                    /// The time from a change in the cluster to the next pass, and between passes. From 1 to 86,400.
                    pub interval_seconds: u32,
                    /// How long a pod must have been ready. At most 2,592,000 (30 days).
                    pub min_age_seconds: u32,
                    /// The maximum number of pods that one pass examines. From 1 to 10,000.
                    pub max_pods: u32,
                    /// The maximum number of pods that one pass evicts. From 1 to 50.
                    pub max_evictions: u32,
                    /// Report each move as an Event instead of evicting the pod.
                    pub dry_run: bool,
                }
                impl ::core::fmt::Debug for Limits {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Limits")
                            .field("interval-seconds", &self.interval_seconds)
                            .field("min-age-seconds", &self.min_age_seconds)
                            .field("max-pods", &self.max_pods)
                            .field("max-evictions", &self.max_evictions)
                            .field("dry-run", &self.dry_run)
                            .finish()
                    }
                }
                /// A better node for a pod. Scores are the weighted sums over the profile's score plugins.
                #[derive(Clone)]
                pub struct Proposal {
                    /// The slot of the pod's node.
                    pub source: u32,
                    /// The slot of the best feasible node.
                    pub target: u32,
                    /// 0 if `rejected-by` is not empty. Otherwise it is less than `target-score`.
                    pub source_score: i64,
                    pub target_score: i64,
                    /// The filter plugins that would no longer place the pod on its node.
                    pub rejected_by: _rt::Vec<_rt::String>,
                }
                impl ::core::fmt::Debug for Proposal {
                    fn fmt(&self, f: &mut ::core::fmt::Formatter<'_>) -> ::core::fmt::Result {
                        f.debug_struct("Proposal")
                            .field("source", &self.source)
                            .field("target", &self.target)
                            .field("source-score", &self.source_score)
                            .field("target-score", &self.target_score)
                            .field("rejected-by", &self.rejected_by)
                            .finish()
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_settings_cabi<T_: Guest>() -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result0 = { T_::settings() };
                        let ptr1 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let Limits {
                            interval_seconds: interval_seconds2,
                            min_age_seconds: min_age_seconds2,
                            max_pods: max_pods2,
                            max_evictions: max_evictions2,
                            dry_run: dry_run2,
                        } = result0;
                        *ptr1.add(0).cast::<i32>() = _rt::as_i32(interval_seconds2);
                        *ptr1.add(4).cast::<i32>() = _rt::as_i32(min_age_seconds2);
                        *ptr1.add(8).cast::<i32>() = _rt::as_i32(max_pods2);
                        *ptr1.add(12).cast::<i32>() = _rt::as_i32(max_evictions2);
                        *ptr1.add(16).cast::<u8>() = (match dry_run2 {
                            true => 1,
                            false => 0,
                        }) as u8;
                        ptr1
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_movable_cabi<T_: Guest>(arg0: *mut u8, arg1: usize) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::movable(<_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                arg0.cast(),
                                len0,
                                len0,
                            )))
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
                                *ptr2.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                                *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr3.cast_mut();
                            }
                        };
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_movable<T_: Guest>(arg0: *mut u8) {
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
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_approve_move_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: i32,
                    arg3: i32,
                    arg4: i64,
                    arg5: i64,
                    arg6: *mut u8,
                    arg7: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result5 = {
                            let len0 = arg1;
                            let base4 = arg6;
                            let len4 = arg7;
                            let mut result4 = _rt::Vec::with_capacity(len4);
                            for i in 0..len4 {
                                let base = base4.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                let e4 = {
                                    let l1 = *base.add(0).cast::<*mut u8>();
                                    let l2 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len3 = l2;
                                    let bytes3 = _rt::Vec::from_raw_parts(l1.cast(), len3, len3);
                                    _rt::string_lift(bytes3)
                                };
                                result4.push(e4);
                            }
                            _rt::cabi_dealloc(
                                base4,
                                len4 * (2 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            T_::approve_move(
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg0.cast(),
                                    len0,
                                    len0,
                                )),
                                Proposal {
                                    source: arg2 as u32,
                                    target: arg3 as u32,
                                    source_score: arg4,
                                    target_score: arg5,
                                    rejected_by: result4,
                                },
                            )
                        };
                        let ptr6 = (&raw mut _RET_AREA.0).cast::<u8>();
                        match result5 {
                            Ok(_) => {
                                *ptr6.add(0).cast::<u8>() = (0i32) as u8;
                            }
                            Err(e) => {
                                *ptr6.add(0).cast::<u8>() = (1i32) as u8;
                                let vec7 = (e.into_bytes()).into_boxed_slice();
                                let ptr7 = vec7.as_ptr().cast::<u8>();
                                let len7 = vec7.len();
                                ::core::mem::forget(vec7);
                                *ptr6.add(2 * ::core::mem::size_of::<*const u8>()).cast::<usize>() = len7;
                                *ptr6.add(::core::mem::size_of::<*const u8>()).cast::<*mut u8>() =
                                    ptr7.cast_mut();
                            }
                        };
                        ptr6
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_approve_move<T_: Guest>(arg0: *mut u8) {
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
                    }
                }
                pub trait Guest {
                    /// Called before the first pass, and again after the profile changes. The result must depend only on the configuration.
                    #[allow(async_fn_in_trait)]
                    fn settings() -> Limits;
                    /// Returns whether the pod may move, or the reason why it stays. `pod` is JSON with the declared fields.
                    #[allow(async_fn_in_trait)]
                    fn movable(pod: _rt::Vec<u8>) -> ::core::result::Result<(), _rt::String>;
                    /// Returns whether a move is worth an eviction, or the reason why the pod stays. The mirror does not include the pod. It
                    /// can be called twice for one move, and an approved move is not always made.
                    #[allow(async_fn_in_trait)]
                    fn approve_move(
                        pod: _rt::Vec<u8>,
                        proposal: Proposal,
                    ) -> ::core::result::Result<(), _rt::String>;
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_rebalancing_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/rebalancing@2.0.0#settings")] unsafe extern "C"
                        fn export_settings() -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_settings_cabi::<$ty > () } } #[unsafe (export_name =
                        "orlop:scheduler/rebalancing@2.0.0#movable")] unsafe extern "C"
                        fn export_movable(arg0 : * mut u8, arg1 : usize,) -> * mut u8 {
                        unsafe { $($path_to_types)*:: _export_movable_cabi::<$ty > (arg0,
                        arg1) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/rebalancing@2.0.0#movable")] unsafe
                        extern "C" fn _post_return_movable(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_movable::<$ty > (arg0) } }
                        #[unsafe (export_name =
                        "orlop:scheduler/rebalancing@2.0.0#approve-move")] unsafe extern
                        "C" fn export_approve_move(arg0 : * mut u8, arg1 : usize, arg2 :
                        i32, arg3 : i32, arg4 : i64, arg5 : i64, arg6 : * mut u8, arg7 :
                        usize,) -> * mut u8 { unsafe { $($path_to_types)*::
                        _export_approve_move_cabi::<$ty > (arg0, arg1, arg2, arg3, arg4,
                        arg5, arg6, arg7) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/rebalancing@2.0.0#approve-move")]
                        unsafe extern "C" fn _post_return_approve_move(arg0 : * mut u8,)
                        { unsafe { $($path_to_types)*:: __post_return_approve_move::<$ty
                        > (arg0) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_rebalancing_2_0_0_cabi;
                #[cfg_attr(target_pointer_width = "64", repr(align(8)))]
                #[cfg_attr(target_pointer_width = "32", repr(align(4)))]
                struct _RetArea([::core::mem::MaybeUninit<u8>; 16 + 1 * ::core::mem::size_of::<*const u8>()]);
                static mut _RET_AREA: _RetArea = _RetArea(
                    [::core::mem::MaybeUninit::uninit(); 16 + 1 * ::core::mem::size_of::<*const u8>()],
                );
            }
            /// Lets plugins influence which devices a pod's ResourceClaims get on the chosen node. The plugin that allocates devices has
            /// the hook `offer-devices`, and any number of others have `score-devices`. If no plugin or planner scores devices, none of
            /// these functions is called. `pod` is JSON with the declared fields, and the mirror already includes the pod.
            #[allow(dead_code, async_fn_in_trait, unused_imports, clippy::all)]
            pub mod devices {
                #[used]
                #[doc(hidden)]
                static __FORCE_SECTION_REF: fn() =
                    super::super::super::super::__link_custom_section_describing_imports;
                use super::super::super::super::_rt;
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_offer_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: i32,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result1 = {
                            let len0 = arg1;
                            T_::offer(
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg0.cast(),
                                    len0,
                                    len0,
                                )),
                                arg2 as u32,
                            )
                        };
                        let ptr2 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec3 = <_ as Into<_rt::Vec<_>>>::into(result1).into_boxed_slice();
                        let ptr3 = vec3.as_ptr().cast::<u8>();
                        let len3 = vec3.len();
                        ::core::mem::forget(vec3);
                        *ptr2.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len3;
                        *ptr2.add(0).cast::<*mut u8>() = ptr3.cast_mut();
                        ptr2
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_offer<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 1, 1);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_score_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: i32,
                    arg3: *mut u8,
                    arg4: usize,
                ) -> *mut u8 {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        let result2 = {
                            let len0 = arg1;
                            let len1 = arg4;
                            T_::score(
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg0.cast(),
                                    len0,
                                    len0,
                                )),
                                arg2 as u32,
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg3.cast(),
                                    len1,
                                    len1,
                                )),
                            )
                        };
                        let ptr3 = (&raw mut _RET_AREA.0).cast::<u8>();
                        let vec4 = <_ as Into<_rt::Vec<_>>>::into(result2).into_boxed_slice();
                        let ptr4 = vec4.as_ptr().cast::<u8>();
                        let len4 = vec4.len();
                        ::core::mem::forget(vec4);
                        *ptr3.add(::core::mem::size_of::<*const u8>()).cast::<usize>() = len4;
                        *ptr3.add(0).cast::<*mut u8>() = ptr4.cast_mut();
                        ptr3
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case)]
                pub unsafe fn __post_return_score<T_: Guest>(arg0: *mut u8) {
                    unsafe {
                        let l0 = *arg0.add(0).cast::<*mut u8>();
                        let l1 = *arg0.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                        let base2 = l0;
                        let len2 = l1;
                        _rt::cabi_dealloc(base2, len2 * 1, 1);
                    }
                }
                #[doc(hidden)]
                #[allow(non_snake_case, unused_unsafe)]
                pub unsafe fn _export_prefer_cabi<T_: Guest>(
                    arg0: *mut u8,
                    arg1: usize,
                    arg2: *mut u8,
                    arg3: usize,
                ) {
                    unsafe {
                        #[cfg(target_arch = "wasm32")]
                        _rt::run_ctors_once();
                        {
                            let len0 = arg1;
                            let base4 = arg2;
                            let len4 = arg3;
                            let mut result4 = _rt::Vec::with_capacity(len4);
                            for i in 0..len4 {
                                let base = base4.add(i * (2 * ::core::mem::size_of::<*const u8>()));
                                let e4 = {
                                    let l1 = *base.add(0).cast::<*mut u8>();
                                    let l2 = *base.add(::core::mem::size_of::<*const u8>()).cast::<usize>();
                                    let len3 = l2;
                                    let bytes3 = _rt::Vec::from_raw_parts(l1.cast(), len3, len3);
                                    _rt::string_lift(bytes3)
                                };
                                result4.push(e4);
                            }
                            _rt::cabi_dealloc(
                                base4,
                                len4 * (2 * ::core::mem::size_of::<*const u8>()),
                                ::core::mem::size_of::<*const u8>(),
                            );
                            T_::prefer(
                                <_ as From<_rt::Vec<_>>>::from(_rt::Vec::from_raw_parts(
                                    arg0.cast(),
                                    len0,
                                    len0,
                                )),
                                result4,
                            )
                        };
                    }
                }
                pub trait Guest {
                    /// Returns the devices of a node that could serve the pod, as a JSON array of at most 256 objects:
                    ///
                    /// | Field | Meaning |
                    /// |---|---|
                    /// | `driver`, `pool`, `name` | identify the device |
                    /// | `request` | the first request that it could serve |
                    /// | `attributes`, `allowMultipleAllocations` | as in the ResourceSlice |
                    /// | `capacity` | quantities by name |
                    /// | `used`, `usedAfter` | the part of the device that is allocated without and with the request, from 0 to 1 |
                    #[allow(async_fn_in_trait)]
                    fn offer(pod: _rt::Vec<u8>, slot: u32) -> _rt::Vec<u8>;
                    /// Returns a score from 0 to 100 for each device of an offer. The host adds them up with the plugins' score weights.
                    #[allow(async_fn_in_trait)]
                    fn score(pod: _rt::Vec<u8>, slot: u32, devices: _rt::Vec<u8>) -> _rt::Vec<u8>;
                    /// Gives the offering plugin the order in which the next `reserve` should try the devices, as `driver/pool/name`. It is
                    /// only a preference: selectors and constraints still apply.
                    #[allow(async_fn_in_trait)]
                    fn prefer(pod: _rt::Vec<u8>, devices: _rt::Vec<_rt::String>) -> ();
                }
                #[doc(hidden)]
                #[macro_export]
                macro_rules! __export_orlop_scheduler_devices_2_0_0_cabi {
                    ($ty:ident with_types_in $($path_to_types:tt)*) => {
                        const _ : () = { #[unsafe (export_name =
                        "orlop:scheduler/devices@2.0.0#offer")] unsafe extern "C" fn
                        export_offer(arg0 : * mut u8, arg1 : usize, arg2 : i32,) -> * mut
                        u8 { unsafe { $($path_to_types)*:: _export_offer_cabi::<$ty >
                        (arg0, arg1, arg2) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/devices@2.0.0#offer")] unsafe extern
                        "C" fn _post_return_offer(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_offer::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/devices@2.0.0#score")]
                        unsafe extern "C" fn export_score(arg0 : * mut u8, arg1 : usize,
                        arg2 : i32, arg3 : * mut u8, arg4 : usize,) -> * mut u8 { unsafe
                        { $($path_to_types)*:: _export_score_cabi::<$ty > (arg0, arg1,
                        arg2, arg3, arg4) } } #[unsafe (export_name =
                        "cabi_post_orlop:scheduler/devices@2.0.0#score")] unsafe extern
                        "C" fn _post_return_score(arg0 : * mut u8,) { unsafe {
                        $($path_to_types)*:: __post_return_score::<$ty > (arg0) } }
                        #[unsafe (export_name = "orlop:scheduler/devices@2.0.0#prefer")]
                        unsafe extern "C" fn export_prefer(arg0 : * mut u8, arg1 : usize,
                        arg2 : * mut u8, arg3 : usize,) { unsafe { $($path_to_types)*::
                        _export_prefer_cabi::<$ty > (arg0, arg1, arg2, arg3) } } };
                    };
                }
                #[doc(hidden)]
                pub use __export_orlop_scheduler_devices_2_0_0_cabi;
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
    pub use alloc_crate::string::String;
    pub use alloc_crate::vec::Vec;
    #[cfg(target_arch = "wasm32")]
    pub fn run_ctors_once() {
        wit_bindgen::rt::run_ctors_once();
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
macro_rules! __export_scheduler_impl {
    ($ty:ident) => {
        orlop_sdk::scheduler::bindings::export!($ty with_types_in
        orlop_sdk::scheduler::bindings);
    };
    ($ty:ident with_types_in $($path_to_types_root:tt)*) => {
        $($path_to_types_root)*::
        exports::orlop::scheduler::plugin::__export_orlop_scheduler_plugin_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::plugin);
        $($path_to_types_root)*::
        exports::orlop::scheduler::overlay::__export_orlop_scheduler_overlay_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::overlay);
        $($path_to_types_root)*::
        exports::orlop::scheduler::objects::__export_orlop_scheduler_objects_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::objects);
        $($path_to_types_root)*::
        exports::orlop::scheduler::queue::__export_orlop_scheduler_queue_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::queue);
        $($path_to_types_root)*::
        exports::orlop::scheduler::placing::__export_orlop_scheduler_placing_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::placing);
        $($path_to_types_root)*::
        exports::orlop::scheduler::preemption::__export_orlop_scheduler_preemption_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::preemption);
        $($path_to_types_root)*::
        exports::orlop::scheduler::rebalancing::__export_orlop_scheduler_rebalancing_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::rebalancing);
        $($path_to_types_root)*::
        exports::orlop::scheduler::devices::__export_orlop_scheduler_devices_2_0_0_cabi!($ty
        with_types_in $($path_to_types_root)*:: exports::orlop::scheduler::devices);
        const _ : () = { #[cfg(target_arch = "wasm32")] #[unsafe (link_section =
        "component-type:wit-bindgen:0.61.1:orlop:sdk-scheduler:scheduler:imports and exports")]
        #[doc(hidden)] #[allow(clippy::octal_escapes)] pub static
        __WIT_BINDGEN_COMPONENT_TYPE : [u8; 2229] = *
        b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07\xb5\x10\x01A\x02\x01\
A\x11\x01B-\x01px\x01r\x02\x06columny\x06values\0\x04\0\x0as64-column\x03\0\x01\x01\
py\x01r\x02\x06columny\x06values\x03\x04\0\x0au32-column\x03\0\x04\x01pw\x01r\x03\
\x06columny\x07offsets\x03\x06values\x06\x04\0\x0blist-column\x03\0\x07\x01ps\x01\
r\x03\x0adictionaryy\x05firsty\x07entries\x09\x04\0\x0adictionary\x03\0\x0a\x01p\
\x0b\x01p\x02\x01p\x05\x01p\x08\x01r\x08\x04full\x7f\x05slotsy\x04rows\x03\x04li\
ve\x06\x0cdictionaries\x0c\x0bs64-columns\x0d\x0bu32-columns\x0e\x0clist-columns\
\x0f\x04\0\x05delta\x03\0\x10\x01r\x02\x08checksumw\x05stale\x03\x04\0\x06synced\
\x03\0\x12\x01r\x02\x05flagsy\x07messages\x04\0\x08prepared\x03\0\x14\x01r\x02\x04\
texts\x04codey\x04\0\x06reason\x03\0\x16\x01p\x17\x01r\x03\x07reasons\x18\x07off\
sets\x03\x04refs\x03\x04\0\x0bexplanation\x03\0\x19\x01@\x01\x05delta\x11\0\x13\x04\
\0\x04sync\x01\x1b\x01p}\x01j\x01\x15\x01s\x01@\x02\x05classy\x03pod\x1c\0\x1d\x04\
\0\x07prepare\x01\x1e\x01@\x01\x05classy\x01\0\x04\0\x07release\x01\x1f\x01@\x02\
\x05classy\x04rows\x03\0\x06\x04\0\x06filter\x01\x20\x01@\x02\x05classy\x04rows\x03\
\0\x1c\x04\0\x05score\x01!\x01@\x02\x05classy\x04rows\x03\0\0\x04\0\x09score-raw\
\x01\"\x01@\x03\x05classy\x08feasible\x06\x03raw\0\0\x1c\x04\0\x09normalize\x01#\
\x01@\x02\x05classy\x04rows\x03\0\x1a\x04\0\x07explain\x01$\x04\0\x1corlop:sched\
uler/plugin@2.0.0\x05\0\x02\x03\0\0\x05delta\x01B\x05\x02\x03\x02\x01\x01\x04\0\x05\
delta\x03\0\0\x01pw\x01@\x02\x05classy\x05delta\x01\0\x02\x04\0\x06filter\x01\x03\
\x04\0\x1dorlop:scheduler/overlay@2.0.0\x05\x02\x01B\x07\x01p}\x01r\x04\x05watch\
y\x09namespaces\x04names\x06object\0\x04\0\x06change\x03\0\x01\x01p\x02\x01py\x01\
@\x02\x04full\x7f\x07changes\x03\0\x04\x04\0\x06update\x01\x05\x04\0\x1dorlop:sc\
heduler/objects@2.0.0\x05\x03\x01B\x07\x01p}\x01ks\x01@\x01\x03pod\0\0\x01\x04\0\
\x0bpre-enqueue\x01\x02\x01px\x01@\x01\x03pod\0\0\x03\x04\0\x08sort-key\x01\x04\x04\
\0\x1borlop:scheduler/queue@2.0.0\x05\x04\x01B\x1b\x01p}\x01r\x07\x03podw\x09nam\
espaces\x04names\x03uids\x06fields\0\x04sloty\x04nodes\x04\0\x09placement\x03\0\x01\
\x01r\x03\x03podw\x04codey\x07messages\x04\0\x08decision\x03\0\x03\x01r\x03\x04c\
odey\x14timeout-millisecondsy\x07messages\x04\0\x07verdict\x03\0\x05\x01p}\x04\0\
\x05write\x03\0\x07\x01j\0\x01s\x01@\x01\x09placement\x02\0\x09\x04\0\x07reserve\
\x01\x0a\x01p\x04\x01@\x01\x09placement\x02\0\x0b\x04\0\x09unreserve\x01\x0c\x01\
o\x02\x06\x0b\x01@\x01\x09placement\x02\0\x0d\x04\0\x06permit\x01\x0e\x01p\x08\x01\
o\x02\x06\x0f\x01@\x01\x09placement\x02\0\x10\x04\0\x08pre-bind\x01\x11\x01o\x02\
y\x0f\x01@\x01\x09placement\x02\0\x12\x04\0\x04bind\x01\x13\x01@\x01\x09placemen\
t\x02\x01\0\x04\0\x09post-bind\x01\x14\x04\0\x1dorlop:scheduler/placing@2.0.0\x05\
\x05\x01B\x0d\x01py\x01pz\x01px\x01p}\x01r\x05\x07offsets\0\x0apriorities\x01\x07\
started\x02\x09violating\x03\x0bterminating\x03\x04\0\x04pods\x03\0\x04\x01j\x01\
y\x01s\x01@\x03\x03pod\x03\x05nodesy\x0bterminating\x7f\0\x06\x04\0\x08eligible\x01\
\x07\x01@\x02\x03pod\x03\x04pods\x05\0\0\x04\0\x07victims\x01\x08\x01@\x02\x03po\
d\x03\x07victims\x05\0y\x04\0\x06choose\x01\x09\x04\0\x20orlop:scheduler/preempt\
ion@2.0.0\x05\x06\x01B\x0d\x01r\x05\x10interval-secondsy\x0fmin-age-secondsy\x08\
max-podsy\x0dmax-evictionsy\x07dry-run\x7f\x04\0\x06limits\x03\0\0\x01ps\x01r\x05\
\x06sourcey\x06targety\x0csource-scorex\x0ctarget-scorex\x0brejected-by\x02\x04\0\
\x08proposal\x03\0\x03\x01@\0\0\x01\x04\0\x08settings\x01\x05\x01p}\x01j\0\x01s\x01\
@\x01\x03pod\x06\0\x07\x04\0\x07movable\x01\x08\x01@\x02\x03pod\x06\x08proposal\x04\
\0\x07\x04\0\x0capprove-move\x01\x09\x04\0!orlop:scheduler/rebalancing@2.0.0\x05\
\x07\x01B\x08\x01p}\x01@\x02\x03pod\0\x04sloty\0\0\x04\0\x05offer\x01\x01\x01@\x03\
\x03pod\0\x04sloty\x07devices\0\0\0\x04\0\x05score\x01\x02\x01ps\x01@\x02\x03pod\
\0\x07devices\x03\x01\0\x04\0\x06prefer\x01\x04\x04\0\x1dorlop:scheduler/devices\
@2.0.0\x05\x08\x04\0\x1dorlop:sdk-scheduler/scheduler\x04\0\x0b\x0f\x01\0\x09sch\
eduler\x03\0\0\0G\x09producers\x01\x0cprocessed-by\x02\x0dwit-component\x070.258\
.3\x10wit-bindgen-rust\x060.61.1";
        };
    };
}
#[doc(inline)]
pub use __export_scheduler_impl as export;
#[cfg(target_arch = "wasm32")]
#[unsafe(link_section = "component-type:wit-bindgen:0.61.1:orlop:sdk-scheduler:scheduler-with-all-of-its-exports-removed:encoded world")]
#[doc(hidden)]
#[allow(clippy::octal_escapes)]
pub static __WIT_BINDGEN_COMPONENT_TYPE: [u8; 231] = *b"\
\0asm\x0d\0\x01\0\0\x19\x16wit-component-encoding\x04\0\x07H\x01A\x02\x01A\0\x04\
\0=orlop:sdk-scheduler/scheduler-with-all-of-its-exports-removed\x04\0\x0b/\x01\0\
)scheduler-with-all-of-its-exports-removed\x03\0\0\0G\x09producers\x01\x0cproces\
sed-by\x02\x0dwit-component\x070.258.3\x10wit-bindgen-rust\x060.61.1";
#[inline(never)]
#[doc(hidden)]
pub fn __link_custom_section_describing_imports() {
    wit_bindgen::rt::maybe_link_cabi_realloc();
}
