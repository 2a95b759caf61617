//! `lock_key!("stock:lock:<sku_id>")`.

use proc_macro2::{Ident, TokenStream};
use quote::quote;
use syn::parse::{ParseStream, Parser};
use syn::{LitStr, Path, Result, Token};

use crate::crate_path::{parse_crate, private_module};
use crate::diagnostics::Errors;
use crate::key;
use crate::mistakes;
use crate::placeholder::Scope;

pub(crate) fn lock_key(input: TokenStream) -> TokenStream {
    let Input { path, receiver, template } = match parse.parse2(input) {
        Ok(input) => input,
        Err(error) => return error.to_compile_error(),
    };
    let private = private_module(path.as_ref());
    let mut errors = Errors::default();
    let scope = Scope::Open { receiver: receiver.as_ref() };
    let key = key::expand(&template, &scope, &private, &mut errors);
    match (key, errors.into_tokens()) {
        (Some(key), None) => match mistakes::of_template(&template, &[], &private) {
            Some(warning) => quote!({ #warning #key }),
            None => key,
        },
        (_, errors) => quote!({ #errors }),
    }
}

struct Input {
    path: Option<Path>,
    /// The name to use for `self`, if `#[async_trait]` has renamed it.
    receiver: Option<Ident>,
    template: LitStr,
}

/// `crate = path, self = name, "template"`: the path comes from the wrapper in `distlock`, the name
/// from the attribute, and the template from the user.
fn parse(input: ParseStream<'_>) -> Result<Input> {
    let path = parse_crate(input)?;
    let receiver = parse_receiver(input)?;
    let template: LitStr = input.parse().map_err(|error| {
        syn::Error::new(
            error.span(),
            "`lock_key!` takes a template, as in `lock_key!(\"stock:lock:<sku_id>\")`",
        )
    })?;
    let _comma: Option<Token![,]> = input.parse()?;
    if !input.is_empty() {
        return Err(input.error(
            "`lock_key!` takes one template and nothing else: it fills it in from the variables in \
             scope, as in `lock_key!(\"stock:lock:<sku_id>\")`",
        ));
    }
    Ok(Input { path, receiver, template })
}

fn parse_receiver(input: ParseStream<'_>) -> Result<Option<Ident>> {
    if !input.peek(Token![self]) || !input.peek2(Token![=]) {
        return Ok(None);
    }
    let _self: Token![self] = input.parse()?;
    let _equals: Token![=] = input.parse()?;
    let receiver = input.parse()?;
    let _comma: Token![,] = input.parse()?;
    Ok(Some(receiver))
}
