//! The path of distlock in generated code: `::distlock`, or the value of `crate = path`.

use proc_macro2::{Span, TokenStream};
use quote::{ToTokens, quote, quote_spanned};
use syn::parse::ParseStream;
use syn::{Expr, ExprPath, Path, Result, Token};

use crate::args::Arg;
use crate::diagnostics::Errors;

/// The only module that an expansion names.
pub(crate) fn private_module(path: Option<&Path>) -> TokenStream {
    match path {
        Some(path) => quote!(#path::__private),
        None => quote_spanned!(Span::mixed_site()=> ::distlock::__private),
    }
}

/// Reads `crate = path`.
pub(crate) fn read<'a>(arg: &'a Arg, errors: &mut Errors) -> Option<&'a Path> {
    match &arg.value {
        Expr::Path(ExprPath { path, qself: None, .. }) => Some(path),
        other => {
            let written = other.to_token_stream();
            errors.at(
                other,
                format!("`crate` is the path of distlock, as in `crate = my_prelude::distlock`; `{written}` is not a path"),
            );
            None
        }
    }
}

/// Parses an optional `crate = path,` before the user's input.
pub(crate) fn parse_crate(input: ParseStream<'_>) -> Result<Option<Path>> {
    if !input.peek(Token![crate]) || !input.peek2(Token![=]) {
        return Ok(None);
    }
    let _crate: Token![crate] = input.parse()?;
    let _equals: Token![=] = input.parse()?;
    let path = input.call(Path::parse_mod_style)?;
    let _comma: Token![,] = input.parse()?;
    Ok(Some(path))
}
