//! Enums whose variants have names in flags, files and reports.

/// Declares an enum as a table, with the constant `ALL`, the method `name`, and `Display`.
///
/// A row is `Variant = "name",`. If a type follows the enum's name, a row is `Variant = "name" => value,` and the
/// private method `details` returns the value.
#[doc(hidden)]
#[macro_export]
macro_rules! named_enum {
    ($(#[$meta:meta])* $vis:vis enum $enum:ident { $($(#[$doc:meta])* $variant:ident = $name:literal,)* }) => {
        $(#[$meta])*
        $vis enum $enum {
            $($(#[$doc])* $variant,)*
        }

        impl $enum {
            /// All variants, in the order of their declaration.
            $vis const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            /// Returns the name in flags, files and reports.
            $vis fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }
        }

        impl ::std::fmt::Display for $enum {
            fn fmt(&self, f: &mut ::std::fmt::Formatter<'_>) -> ::std::fmt::Result {
                f.pad(self.name())
            }
        }
    };
    (
        $(#[$meta:meta])*
        $vis:vis enum $enum:ident: $type:ty { $($(#[$doc:meta])* $variant:ident = $name:literal => $details:expr,)* }
    ) => {
        $crate::named_enum! { $(#[$meta])* $vis enum $enum { $($(#[$doc])* $variant = $name,)* } }

        impl $enum {
            fn details(self) -> $type {
                match self {
                    $(Self::$variant => $details,)*
                }
            }
        }
    };
}
