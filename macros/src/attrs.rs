//! Carries the user's attributes over to generated code.
//!
//! The compiler evaluates `cfg` and `cfg_attr` on a locked function before the macro runs, but not on
//! its parameters, in its options, or inside `lock_template!`. A macro cannot evaluate them itself,
//! so the generated code repeats them.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::parse::{ParseStream, Parser};
use syn::punctuated::Punctuated;
use syn::spanned::Spanned;
use syn::visit_mut::VisitMut;
use syn::{Attribute, Expr, Meta, MetaList, Token, parse_quote};

use crate::grouping::Ungroup;

/// The conditions and lint levels among `attrs`, which apply to all code generated for their owner.
pub(crate) fn inherited(attrs: &[Attribute]) -> Vec<Attribute> {
    filter_map(attrs, |meta| {
        let names = ["cfg", "allow", "warn", "deny"];
        names.iter().any(|name| meta.path().is_ident(name)).then(|| meta.clone())
    })
}

/// `#[allow(deprecated)]` for the `impl`s of an item, under the conditions in which its `attrs`
/// deprecate it.
pub(crate) fn allow_if_deprecated(attrs: &[Attribute]) -> Vec<Attribute> {
    filter_map(attrs, |meta| {
        meta.path().is_ident("deprecated").then(|| parse_quote!(allow(deprecated)))
    })
}

/// Turns `#[expect(..)]` into `#[allow(..)]`. Some lints no longer fire on the expanded function,
/// and an unfulfilled expectation is a warning.
pub(crate) fn allow_expected(attrs: &mut Vec<Attribute>) {
    *attrs = filter_map(attrs, |meta| {
        let mut meta = meta.clone();
        if let Meta::List(list) = &mut meta
            && list.path.is_ident("expect")
        {
            list.path = Ident::new("allow", list.path.span()).into();
        }
        Some(meta)
    });
}

/// Splits an element of a list into its attributes and the expression after them.
pub(crate) fn split(element: &Expr) -> (Vec<Attribute>, Expr) {
    let parser = |input: ParseStream<'_>| Ok((input.call(Attribute::parse_outer)?, input.parse()?));
    let split = parser.parse2(element.to_token_stream()).ok();
    let split = split.filter(|(attrs, _)| !attrs.is_empty());
    let (attrs, mut value) = split.unwrap_or_else(|| (Vec::new(), element.clone()));
    // A variable with attributes still has its group.
    Ungroup.visit_expr_mut(&mut value);
    (attrs, value)
}

/// Replaces or removes each attribute. One inside a `cfg_attr` keeps its condition.
pub(crate) fn filter_map(
    attrs: &[Attribute],
    replace: fn(&Meta) -> Option<Meta>,
) -> Vec<Attribute> {
    let replaced = attrs.iter().filter_map(|attr| {
        Some(Attribute { meta: filter_map_meta(&attr.meta, replace)?, ..attr.clone() })
    });
    replaced.collect()
}

fn filter_map_meta(meta: &Meta, replace: fn(&Meta) -> Option<Meta>) -> Option<Meta> {
    let Some(list) = meta.require_list().ok().filter(|it| it.path.is_ident("cfg_attr")) else {
        return replace(meta);
    };
    let mut tokens = list.tokens.clone().into_iter();
    let is_comma = |token: &_| matches!(token, TokenTree::Punct(mark) if mark.as_char() == ',');
    let condition: TokenStream = tokens.by_ref().take_while(|token| !is_comma(token)).collect();
    // Leave syntax errors for the compiler to report.
    let inner = Punctuated::<Meta, Token![,]>::parse_terminated.parse2(tokens.collect());
    let Some(inner) = inner.ok().filter(|inner| !inner.is_empty()) else { return replace(meta) };
    let kept: Vec<_> = inner.iter().filter_map(|meta| filter_map_meta(meta, replace)).collect();
    let tokens = quote!(#condition, #(#kept),*);
    (!kept.is_empty()).then(|| Meta::List(MetaList { tokens, ..list.clone() }))
}
