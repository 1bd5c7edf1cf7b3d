//! The macro behind the [table of routes](super::routes), which describes the syntax of a row.

macro_rules! routes {
    ($($tag:literal {$(
        $(#[doc = $summary:literal])+
        $name:ident $({ $($parameter:ident),+ })?: $method:ident $path:literal ($($body:ty)?) -> $response:ty,
        $access:ident $(($text:literal))? $([$($flag:ident),+])?
        => $($handler:ident)::+ $(($constant:expr))? $(.$suffix:tt)?;
    )+})+) => {
        $($(
            routes!(@route [$($summary)+] $name [$($($parameter)+)?] $method $path, routes!(@body $($body)?), $response);
        )+)+

        /// All rows, in the order of the table.
        pub(crate) static ROWS: &[super::dispatch::Row] = &[$($(super::dispatch::Row {
            method: hyper::Method::$method,
            path: $path,
            access: super::rules::Access::$access $(($text))?,
            flags: &[$($(super::dispatch::Flag::$flag),+)?],
            serve: |input| Box::pin(async move {
                $(input.check_body_first::<$body>()?;)?
                let result = $($handler)::+(
                    super::arguments::Receiver::of(input)?,
                    $($(super::arguments::Parameter::resolve(input, stringify!($parameter)).await?,)+)?
                    $(input.parse_body::<$body>()?,)?
                    $($constant)?
                )$(.$suffix)?;
                super::dispatch::encode::<$response>(result)
            }),
            #[cfg(test)]
            operation: super::openapi::generate::Operation {
                tag: $tag,
                summary: concat!($($summary),+),
                request: routes!(@schema $($body)?),
                response: schemars::SchemaGenerator::subschema_for::<$response>,
            },
        },)+)+];
    };

    (@route [$($summary:literal)+] $name:ident [] $($rest:tt)+) => {
        $(#[doc = $summary])+
        #[derive(Clone, Copy)]
        pub struct $name;

        routes!(@implement $name, [] $($rest)+);
    };
    (@route [$($summary:literal)+] $name:ident [$($parameter:ident)+] $($rest:tt)+) => {
        $(#[doc = $summary])+
        #[derive(Clone, Copy)]
        pub struct $name<'a> {
            $(pub $parameter: &'a str),+
        }

        routes!(@implement $name<'_>, [$($parameter)+] $($rest)+);
    };
    (@implement $route:ty, [$($parameter:ident)*] $method:ident $path:literal, $body:ty, $response:ty) => {
        impl crate::client::Route for $route {
            type Body = $body;
            type Response = $response;
            const METHOD: hyper::Method = hyper::Method::$method;
            const PATH: &'static str = $path;

            // This compiles only if the row and its path have the same parameters.
            fn path(&self) -> String {
                std::fmt::format(format_args!($path $(, $parameter = crate::client::encode_segment(self.$parameter))*))
            }
        }
    };

    (@body) => { () };
    (@body $body:ty) => { $body };
    (@schema) => { None };
    (@schema $body:ty) => { Some(schemars::SchemaGenerator::subschema_for::<$body>) };
}

pub(super) use routes;
