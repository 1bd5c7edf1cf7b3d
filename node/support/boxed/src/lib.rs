//! The attribute `#[boxed]`, which makes an `async fn` return a boxed future.
//!
//! All borrowed arguments share one lifetime, so an ordinary function gets no `where` clause. The compiler caches its
//! proofs of `Send` and `Sync` per set of such clauses, and would repeat them for every function under
//! `async_recursion`.
//!
//! This crate is internal: its interface can change in any release.

use proc_macro::TokenStream;
use quote::quote;
use syn::visit_mut::{self, VisitMut};
use syn::{GenericParam, ItemFn, Lifetime, Receiver, ReceiverKind, ReturnType, TypeImplTrait, TypeReference};
use syn::{TypeParamBound, parse_macro_input, parse_quote};

/// Boxes the future. With `#[boxed(?Send)]`, it need not be `Send`.
#[proc_macro_attribute]
pub fn boxed(options: TokenStream, function: TokenStream) -> TokenStream {
    let mut bounds = match options.to_string().replace(' ', "").as_str() {
        "" => quote!(+ Send),
        "?Send" => quote!(),
        _ => return quote!(compile_error!("the only option of `boxed` is `?Send`");).into(),
    };
    let mut function = parse_macro_input!(function as ItemFn);
    let signature = &mut function.sig;
    let mut lifetimes = NameLifetimes { is_used: false };
    for input in &mut signature.inputs {
        lifetimes.visit_fn_arg_mut(input);
    }
    if lifetimes.is_used || !signature.generics.params.is_empty() {
        for parameter in &mut signature.generics.params {
            match parameter {
                GenericParam::Lifetime(lifetime) => lifetime.bounds.push(parse_quote!('boxed)),
                GenericParam::Type(parameter) => parameter.bounds.push(parse_quote!('boxed)),
                GenericParam::Const(_) => {}
            }
        }
        signature.generics.params.insert(0, parse_quote!('boxed));
        bounds.extend(quote!(+ 'boxed));
    }
    let output = match &signature.output {
        ReturnType::Default => quote!(()),
        ReturnType::Type(_, output) => quote!(#output),
    };
    signature.asyncness = None;
    signature.output = parse_quote!(-> ::std::pin::Pin<Box<dyn Future<Output = #output> #bounds>>);
    // `parse_quote!` would parse the body a second time.
    let attributes = &function.attrs;
    let visibility = &function.vis;
    let block = &function.block;
    quote!(#(#attributes)* #visibility #signature { Box::pin(async move #block) }).into()
}

/// Names the outermost elided lifetimes. A reference implies that the lifetimes inside it are long enough.
struct NameLifetimes {
    is_used: bool,
}

impl NameLifetimes {
    fn lifetime(&mut self) -> Lifetime {
        self.is_used = true;
        parse_quote!('boxed)
    }
}

impl VisitMut for NameLifetimes {
    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        if let ReceiverKind::Reference(_, lifetime @ None, _) = &mut receiver.kind {
            *lifetime = Some(self.lifetime());
        }
        visit_mut::visit_receiver_mut(self, receiver);
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        reference.lifetime.get_or_insert_with(|| self.lifetime());
    }

    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident == "_" {
            *lifetime = self.lifetime();
        }
    }

    fn visit_type_impl_trait_mut(&mut self, argument: &mut TypeImplTrait) {
        argument.bounds.push(TypeParamBound::Lifetime(self.lifetime()));
    }
}
