//! One program for each release, with a full literal of every struct and an exhaustive match on
//! every enum that the library takes or returns.
//!
//! Never edit them. If one does not compile, the change breaks programs: extend the message
//! (ADR 39), or offer the new value through a method.

macro_rules! literals {
    ($($($path:ident)::+ => [$($field:ident),*];)*) => {$(
        const _: () = {
            use $($path)::+ as Released;
            let _ = |Released { $($field),* }| Released { $($field),* };
        };
    )*};
}

macro_rules! exhaustive_matches {
    ($($($path:ident)::+ => [$($variant:ident $(($($item:pat),*))? $({ $($field:ident),* })?),*];)*) => {$(
        const _: () = {
            use $($path)::+ as Released;
            let _ = |value: Released| match value {
                $(Released::$variant $(($($item),*))? $({ $($field: _),* })? => {})*
            };
        };
    )*};
}

mod v0_1_0;
mod v0_2_0;
mod v0_3_0;
