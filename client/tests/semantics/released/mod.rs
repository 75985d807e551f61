//! One program for each release, with a full literal of every struct and an exhaustive match on
//! every enum that the library takes or returns.
//!
//! Never edit them. If one does not compile, the change breaks programs: give the wire a type of its
//! own, or offer the new value through a method.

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
