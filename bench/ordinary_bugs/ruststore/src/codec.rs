//! The binary encoding and checksummed framing of files and peer messages.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub trait Wire: Sized {
    fn put(&self, out: &mut Vec<u8>);
    fn get(input: &mut &[u8]) -> Option<Self>;
}

fn take<'a>(input: &mut &'a [u8], count: usize) -> Option<&'a [u8]> {
    let (head, rest) = input.split_at_checked(count)?;
    *input = rest;
    Some(head)
}

macro_rules! wire_integers {
    ($($int:ty as $stored:ty),*) => {$(
        impl Wire for $int {
            fn put(&self, out: &mut Vec<u8>) {
                out.extend((*self as $stored).to_le_bytes());
            }
            fn get(input: &mut &[u8]) -> Option<Self> {
                let bytes = take(input, size_of::<$stored>())?;
                Some(<$stored>::from_le_bytes(bytes.try_into().ok()?) as $int)
            }
        }
    )*};
}
wire_integers!(u8 as u8, u32 as u32, usize as u32, u64 as u64, i64 as i64);

macro_rules! wire_sequences {
    ($($sequence:ident),*) => {$(
        impl<T: Wire> Wire for $sequence<T> where Self: FromIterator<T> {
            fn put(&self, out: &mut Vec<u8>) {
                self.len().put(out);
                self.iter().for_each(|item| item.put(out));
            }
            fn get(input: &mut &[u8]) -> Option<Self> {
                (0..usize::get(input)?).map(|_| T::get(input)).collect()
            }
        }
    )*};
}
wire_sequences!(Vec, VecDeque, BTreeSet);

impl Wire for String {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        out.extend(self.as_bytes());
    }
    fn get(input: &mut &[u8]) -> Option<Self> {
        let length = usize::get(input)?;
        String::from_utf8(take(input, length)?.to_vec()).ok()
    }
}

impl<T: Wire> Wire for Option<T> {
    fn put(&self, out: &mut Vec<u8>) {
        out.push(self.is_some() as u8);
        self.iter().for_each(|value| value.put(out));
    }
    fn get(input: &mut &[u8]) -> Option<Self> {
        match u8::get(input)? {
            0 => Some(None),
            _ => T::get(input).map(Some),
        }
    }
}

impl<A: Wire, B: Wire> Wire for (A, B) {
    fn put(&self, out: &mut Vec<u8>) {
        self.0.put(out);
        self.1.put(out);
    }
    fn get(input: &mut &[u8]) -> Option<Self> {
        Some((A::get(input)?, B::get(input)?))
    }
}

impl<K: Wire + Ord, V: Wire> Wire for BTreeMap<K, V> {
    fn put(&self, out: &mut Vec<u8>) {
        self.len().put(out);
        for (key, value) in self {
            key.put(out);
            value.put(out);
        }
    }
    fn get(input: &mut &[u8]) -> Option<Self> {
        (0..usize::get(input)?).map(|_| Wire::get(input)).collect()
    }
}

/// Declares a struct along with its encoding.
macro_rules! wire_struct {
    ($(#[$meta:meta])* $name:ident { $($(#[$doc:meta])* $field:ident: $kind:ty),* $(,)? }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub struct $name { $($(#[$doc])* pub $field: $kind),* }

        impl $crate::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                $($crate::codec::Wire::put(&self.$field, out);)*
            }
            fn get(input: &mut &[u8]) -> Option<Self> {
                Some(Self { $($field: $crate::codec::Wire::get(input)?),* })
            }
        }
    };
}

/// Declares an enum along with its encoding. Each variant starts with its tag.
macro_rules! wire_enum {
    ($(#[$meta:meta])* $name:ident {
        $($(#[$doc:meta])* $tag:literal $variant:ident $({ $($field:ident: $kind:ty),* })?,)*
    }) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq)]
        pub enum $name { $($(#[$doc])* $variant $({ $($field: $kind),* })?),* }

        impl $crate::codec::Wire for $name {
            fn put(&self, out: &mut Vec<u8>) {
                match self {$(
                    Self::$variant $({ $($field),* })? => {
                        out.push($tag);
                        $($($crate::codec::Wire::put($field, out);)*)?
                    }
                )*}
            }
            fn get(input: &mut &[u8]) -> Option<Self> {
                Some(match <u8 as $crate::codec::Wire>::get(input)? {
                    $($tag => Self::$variant $({ $($field: $crate::codec::Wire::get(input)?),* })?,)*
                    _ => return None,
                })
            }
        }
    };
}

/// FNV-1a. The checksum of nothing is not zero, so a run of zeros is no frame.
fn checksum(bytes: &[u8]) -> u32 {
    let step = |hash: u32, byte: &u8| (hash ^ *byte as u32).wrapping_mul(0x0100_0193);
    bytes.iter().fold(0x811c_9dc5, step)
}

pub const FRAME_HEADER: usize = 8;

/// Encodes a value as length, checksum and body.
pub fn frame(value: &impl Wire) -> Vec<u8> {
    let (mut body, mut out) = (Vec::new(), Vec::new());
    value.put(&mut body);
    (body.len(), checksum(&body)).put(&mut out);
    out.extend(body);
    out
}

/// Decodes one frame, and moves past it only if it is whole and intact.
pub fn unframe<T: Wire>(input: &mut &[u8]) -> Option<T> {
    let mut rest = *input;
    let (length, sum) = <(usize, u32)>::get(&mut rest)?;
    let mut body = take(&mut rest, length).filter(|body| checksum(body) == sum)?;
    let value = T::get(&mut body)?;
    *input = rest;
    Some(value)
}
