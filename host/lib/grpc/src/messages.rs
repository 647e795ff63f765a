//! Macros that declare protobuf messages.

/// Declares message structs: `Name { field: Type = NUMBER, }`. An enum is an `i32`. A nested message and each field of
/// a `oneof` is an `Option`. A leading `pub:` makes all structs public. The calling crate must depend on `prost`.
#[macro_export]
macro_rules! messages {
    (pub: $($(#[$doc:meta])* $name:ident { $($fields:tt)* })*) => {
        $($crate::message!([$(#[$doc])* pub $name] [] $($fields)*);)*
    };
    ($($(#[$doc:meta])* $name:ident { $($fields:tt)* })*) => {
        $($crate::message!([$(#[$doc])* pub(crate) $name] [] $($fields)*);)*
    };
}

/// Moves the fields into the brackets one at a time and adds the encoding attribute of each.
#[doc(hidden)]
#[macro_export]
macro_rules! message {
    ([$(#[$doc:meta])* $vis:vis $name:ident] [$(($f:ident, $type:ty, $n:tt, $($kind:tt)*))*]) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, ::prost::Message)]
        $vis struct $name {
            $(#[prost($($kind)*, tag = $n)] $vis $f: $type,)*
        }
    };
    ($head:tt [$($done:tt)*] $f:ident: String = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, String, $n, string)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: bool = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, bool, $n, bool)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: i32 = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, i32, $n, int32)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: i64 = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, i64, $n, int64)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: u32 = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, u32, $n, uint32)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: u64 = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, u64, $n, uint64)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Vec<u8> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Vec<u8>, $n, bytes = "vec")] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Vec<String> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Vec<String>, $n, string, repeated)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Vec<i64> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Vec<i64>, $n, int64, repeated)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Bytes = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, ::prost::bytes::Bytes, $n, bytes = "bytes")] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Option<Bytes> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Option<::prost::bytes::Bytes>, $n, bytes = "bytes", optional)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Vec<Bytes> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Vec<::prost::bytes::Bytes>, $n, bytes = "bytes", repeated)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Option<i64> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Option<i64>, $n, int64, optional)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Vec<i32> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Vec<i32>, $n, int32, repeated)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Option<Box<$m:ident>> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Option<Box<$m>>, $n, message, optional, boxed)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Map = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, $crate::Map, $n, btree_map = "string, string")] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Vec<$m:ident> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Vec<$m>, $n, message, repeated)] $($($rest)*)?);
    };
    ($head:tt [$($done:tt)*] $f:ident: Option<$m:ident> = $n:tt $(, $($rest:tt)*)?) => {
        $crate::message!($head [$($done)* ($f, Option<$m>, $n, message, optional)] $($($rest)*)?);
    };
}
