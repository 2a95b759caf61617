//! Support for the way in which a trait promises that a method's future is `Send`:
//!
//! ```text
//! fn run(&self) -> impl Future<Output = T> + Send { async move { body } }
//! ```
//!
//! The lock goes inside the block, so it is acquired at the first poll. A statement before the block
//! would run without the lock, so no other shape is accepted.

use proc_macro2::{Span, TokenStream};
use quote::{TokenStreamExt, quote};
use syn::parse::{ParseStream, Parser};
use syn::{Attribute, GenericArgument, PathArguments, Token, Type, TypeParamBound, braced, token};

use crate::statements;

/// The `async move` block that is the whole body of a function.
pub(crate) struct AsyncBlock {
    keywords: TokenStream,
    brace: token::Brace,
    inner_attrs: Vec<Attribute>,
    pub(crate) output: Type,
    pub(crate) body: TokenStream,
}

impl AsyncBlock {
    /// Takes a function apart. Returns `None` unless it has the shape shown in the module docs.
    pub(crate) fn find(returned: Option<&Type>, body: &TokenStream) -> Option<Self> {
        let output = future_output(returned?)?.clone();
        let parser = |input: ParseStream<'_>| {
            let asyncness: Token![async] = input.parse()?;
            let capture: Token![move] = input.parse()?;
            let content;
            let brace = braced!(content in input);
            let inner_attrs = content.call(Attribute::parse_inner)?;
            let body = content.call(statements::parse)?;
            Ok(Self { keywords: quote!(#asyncness #capture), brace, inner_attrs, output, body })
        };
        parser.parse2(body.clone()).ok()
    }

    /// The span of the block's braces.
    pub(crate) fn body_span(&self) -> Span {
        self.brace.span.join()
    }

    /// The block with another body in the same braces.
    pub(crate) fn with_body(&self, body: TokenStream) -> TokenStream {
        let mut tokens = self.keywords.clone();
        self.brace.surround(&mut tokens, |tokens| {
            tokens.append_all(&self.inner_attrs);
            tokens.extend(body);
        });
        tokens
    }
}

/// The `T` of `impl Future<Output = T>`.
fn future_output(returned: &Type) -> Option<&Type> {
    let opaque = match returned {
        Type::ImplTrait(opaque) => opaque,
        // A type that `macro_rules!` has passed on.
        Type::Group(group) => return future_output(&group.elem),
        _ => return None,
    };
    opaque.bounds.iter().find_map(|bound| {
        let TypeParamBound::Trait(bound) = bound else { return None };
        let future = bound.path.segments.last().filter(|last| last.ident == "Future")?;
        let PathArguments::AngleBracketed(arguments) = &future.arguments else { return None };
        let GenericArgument::AssocType(output) = arguments.args.first()? else { return None };
        Some(&output.ty)
    })
}
