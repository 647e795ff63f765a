//! Macros that remove the specifications and proofs of Verus, and keep the code.

use proc_macro::TokenStream;

#[proc_macro_attribute]
pub fn verus_spec(_specification: TokenStream, item: TokenStream) -> TokenStream {
    item
}

#[proc_macro_attribute]
pub fn verus_verify(_options: TokenStream, item: TokenStream) -> TokenStream {
    item
}

#[proc_macro]
pub fn proof(_proof: TokenStream) -> TokenStream {
    TokenStream::new()
}
