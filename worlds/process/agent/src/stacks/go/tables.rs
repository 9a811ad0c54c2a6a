//! The tables that map the addresses of a Go program to functions, lines and frame sizes; see the runtime's `symtab.go`.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::ops::Range;

use super::memory::{Memory, WORD};

/// The indexes of words in the runtime's `moduledata`.
mod module {
    pub(super) const HEADER: usize = 0;
    pub(super) const NAMES: usize = 1;
    pub(super) const UNITS: usize = 4;
    pub(super) const FILES: usize = 7;
    pub(super) const VALUES: usize = 10;
    pub(super) const FUNCTIONS: usize = 13;
    pub(super) const INDEX: usize = 16;
    pub(super) const TEXT: usize = 22;
    pub(super) const BSS: usize = 28;
    /// The place of `gofunc` differs between releases, and is one of these.
    pub(super) const FUNCTION_DATA: std::ops::Range<usize> = 36..52;
    pub(super) const WORDS: u64 = 52;
}

/// The offsets of fields in the runtime's `_func`.
mod function {
    pub(super) const NAME: u64 = 4;
    pub(super) const FRAME_SIZES: u64 = 16;
    pub(super) const FILES: u64 = 20;
    pub(super) const LINES: u64 = 24;
    pub(super) const TABLE_COUNT: u64 = 28;
    pub(super) const UNIT: u64 = 32;
}

/// The numbers of `PCDATA_InlTreeIndex` and `FUNCDATA_InlTree`.
const INLINE_INDEX_TABLE: u64 = 2;
const INLINE_TREE_DATA: u64 = 3;

/// Number of functions with inlined calls that must confirm the place of `gofunc`.
const CONFIRMATIONS: usize = 8;

/// Maximum number of inlined calls at one address.
const INLINE_DEPTH_MAX: usize = 32;

/// The sizes and offsets that differ between the formats of the tables.
struct Format {
    magic: u32,
    function_bytes: u64,
    inlined_call_bytes: u64,
    /// The offset of the name in an inlined call. The address of the call follows it.
    inlined_name: u64,
}

/// The formats since Go 1.20, and since Go 1.18.
const FORMATS: [Format; 2] = [
    Format {
        magic: 0xffff_fff1,
        function_bytes: 44,
        inlined_call_bytes: 16,
        inlined_name: 4,
    },
    Format {
        magic: 0xffff_fff0,
        function_bytes: 40,
        inlined_call_bytes: 20,
        inlined_name: 12,
    },
];

pub(super) struct Tables<'a> {
    memory: &'a Memory,
    module: Vec<u64>,
    format: &'static Format,
    /// The start of each function and the place of its description, as offsets in the low and the high half of a word.
    index: Vec<u64>,
    /// The base of the trees of inlined calls, if it was found.
    function_data: Option<u64>,
    /// The global variables that start as zero, and have pointers.
    pub(super) variables: Range<u64>,
    /// Many goroutines have the same frames.
    descriptions: RefCell<BTreeMap<u64, String>>,
}

/// The frame of a function at one of its instructions.
pub(super) struct Frame {
    /// The address of the function.
    pub(super) function: u64,
    /// The number of bytes below its return address.
    pub(super) size: u64,
}

struct Function {
    code: Range<u64>,
    /// The address of its `_func`.
    description: u64,
}

impl<'a> Tables<'a> {
    /// Searches the data of `program` for the runtime's `moduledata`. Returns `None` if it is not written in Go.
    pub(super) fn find(memory: &'a Memory, maps: &str, program: &str) -> Option<Self> {
        let mut writable = maps
            .lines()
            .filter(|line| line.ends_with(program) && line.contains(" rw"));
        writable.find_map(|line| {
            let (start, end) = line.split(' ').next()?.split_once('-')?;
            let start = u64::from_str_radix(start, 16).ok()?;
            let words = memory.words(start..u64::from_str_radix(end, 16).ok()?);

            // It begins with a pointer to the header of the tables, and the slice of the names, which follow that header.
            let addresses = (start..).step_by(WORD as usize);
            addresses
                .zip(words.array_windows())
                .find_map(|(address, &[header, names, length, capacity])| {
                    let is_plausible = (64..=128).contains(&names.wrapping_sub(header)) && length == capacity;
                    is_plausible.then(|| Self::open(memory, address))?
                })
        })
    }

    fn open(memory: &'a Memory, address: u64) -> Option<Self> {
        let module = memory.words(address..address + module::WORDS * WORD);
        let magic = memory.half_word(*module.get(module::HEADER)?)?;
        let format = FORMATS.iter().find(|format| format.magic == magic)?;

        // No address of a program is so high, and so no sum of an address and an offset overflows.
        let addresses = module.get(..module::BSS + 2)?;
        if module.len() as u64 != module::WORDS || addresses.iter().any(|word| *word >> 56 != 0) {
            return None;
        }
        let index = module[module::INDEX];
        let mut tables = Self {
            index: memory.words(index..index + module[module::INDEX + 1] * WORD),
            variables: module[module::BSS]..module[module::BSS + 1],
            function_data: None,
            descriptions: RefCell::default(),
            memory,
            module,
            format,
        };
        tables.function_data = tables.find_function_data();
        Some(tables)
    }

    /// Returns the word of the module with which the first inlined call of several functions makes sense.
    fn find_function_data(&self) -> Option<u64> {
        let functions = (0..self.index.len()).filter_map(|index| self.function(index));
        let inlining = functions.filter(|function| self.inline_tree_offset(function).is_some());
        let inlining = Vec::from_iter(inlining.take(CONFIRMATIONS));

        let mut candidates = self.module[module::FUNCTION_DATA].iter().copied();
        candidates.find(|base| inlining.iter().all(|one| self.inlined_call(*base, one, 0).is_some()))
    }

    /// Returns `None` if the address is not in the program's code.
    pub(super) fn frame_at(&self, pc: u64) -> Option<Frame> {
        let function = self.function_at(pc)?;
        Some(Frame {
            function: function.code.start,
            size: self.value(&function, function::FRAME_SIZES, pc)?,
        })
    }

    /// Returns the name of the function that has this address in its code.
    pub(super) fn name_at(&self, pc: u64) -> Option<String> {
        let offset = self.field(&self.function_at(pc)?, function::NAME)?;
        Some(self.memory.string(self.module[module::NAMES] + offset))
    }

    /// Returns the lines of a traceback for the call that returns to this address, with the calls that it is inlined into.
    pub(super) fn describe_call(&self, returns_to: u64) -> String {
        let mut descriptions = self.descriptions.borrow_mut();
        let describe = || self.describe_instruction(returns_to - 1).unwrap_or_default();
        descriptions.entry(returns_to).or_insert_with(describe).clone()
    }

    fn describe_instruction(&self, mut pc: u64) -> Option<String> {
        let function = self.function_at(pc)?;
        let mut text = String::new();
        for _ in 0..INLINE_DEPTH_MAX {
            let place = self.place(&function, pc).unwrap_or_else(|| "?:0".to_owned());
            let Some((name, caller_pc)) = self.inlined_call_at(&function, pc) else {
                let _ = writeln!(text, "{}(...)\n\t{place}", self.name_at(pc)?);
                break;
            };
            let _ = writeln!(text, "{name}(...)\n\t{place}");
            pc = caller_pc;
        }
        Some(text)
    }

    fn place(&self, function: &Function, pc: u64) -> Option<String> {
        let number = self.field(function, function::UNIT)? + self.value(function, function::FILES, pc)?;
        let offset = self.memory.half_word(self.module[module::UNITS] + number * 4)?;
        let file = self.memory.string(self.module[module::FILES] + u64::from(offset));
        Some(format!("{file}:{}", self.value(function, function::LINES, pc)?))
    }

    fn inlined_call_at(&self, function: &Function, pc: u64) -> Option<(String, u64)> {
        if self.field(function, function::TABLE_COUNT)? <= INLINE_INDEX_TABLE {
            return None;
        }
        let index = self.value(function, self.format.function_bytes + INLINE_INDEX_TABLE * 4, pc)?;
        self.inlined_call(self.function_data?, function, index)
    }

    /// Returns the name of an inlined function, and an address that has the position of its call.
    fn inlined_call(&self, base: u64, function: &Function, index: u64) -> Option<(String, u64)> {
        let offset = self.inline_tree_offset(function)? + index * self.format.inlined_call_bytes;
        let fields = self.memory.word(base.checked_add(offset + self.format.inlined_name)?)?;
        let (name, call) = halves(fields);

        let pc = function.code.start + call;
        let is_in_names = (1..self.module[module::NAMES + 1]).contains(&name);
        let name = self.module[module::NAMES] + name;
        let is_valid = is_in_names && function.code.contains(&pc) && self.memory.array(name - 1) == Some([0]);
        is_valid.then(|| (self.memory.string(name), pc))
    }

    fn inline_tree_offset(&self, function: &Function) -> Option<u64> {
        let end = self.format.function_bytes;
        let [data_count] = self.memory.array(function.description + end - 1)?;
        let position = self.field(function, function::TABLE_COUNT)? + INLINE_TREE_DATA;
        let offset = self.field(function, end + position * 4)?;
        (u64::from(data_count) > INLINE_TREE_DATA && offset != u64::from(u32::MAX)).then_some(offset)
    }

    fn function_at(&self, pc: u64) -> Option<Function> {
        let text = self.module[module::TEXT]..self.module[module::TEXT + 1];
        let offset = text.contains(&pc).then(|| pc - text.start)?;
        let after = self.index.partition_point(|entry| halves(*entry).0 <= offset);
        self.function(after.checked_sub(1)?)
    }

    fn function(&self, index: usize) -> Option<Function> {
        let (start, description) = halves(*self.index.get(index)?);
        let (end, _) = halves(*self.index.get(index + 1)?);
        let text = self.module[module::TEXT];
        Some(Function {
            code: text + start..text + end,
            description: self.module[module::FUNCTIONS] + description,
        })
    }

    fn field(&self, function: &Function, offset: u64) -> Option<u64> {
        self.memory.half_word(function.description + offset).map(u64::from)
    }

    /// Returns the value at `pc` in the table that a field of the function refers to, unless it is negative.
    fn value(&self, function: &Function, field: u64, pc: u64) -> Option<u64> {
        let table = self.field(function, field).filter(|offset| *offset != 0)?;
        let bytes = self.memory.stream(self.module[module::VALUES] + table);
        decode_value(bytes, pc.checked_sub(function.code.start)?)?
            .try_into()
            .ok()
    }
}

/// Returns the low and the high half of a word.
fn halves(word: u64) -> (u64, u64) {
    (word & u64::from(u32::MAX), word >> 32)
}

/// Decodes pairs of a change of the value and a number of bytes of code, up to the byte at `offset`.
fn decode_value(mut bytes: impl Iterator<Item = u8>, offset: u64) -> Option<i32> {
    let mut value = -1_i32;
    let mut end = 0;
    while end <= offset {
        let change = decode_varint(&mut bytes).filter(|change| *change != 0 || end == 0)?;
        value = value.wrapping_add((change >> 1).cast_signed() ^ -(change & 1).cast_signed());
        end += u64::from(decode_varint(&mut bytes).filter(|length| *length != 0)?);
    }
    Some(value)
}

fn decode_varint(bytes: &mut impl Iterator<Item = u8>) -> Option<u32> {
    let mut value = 0;
    for (shift, byte) in (0..32).step_by(7).zip(bytes) {
        value |= u32::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    #[test]
    fn table_gives_each_range_of_code_its_value() {
        // The value is 0 for 4 bytes, 200 for 130 bytes, and 0 for one more.
        let table = [2, 4, 0x90, 3, 0x82, 1, 0x8f, 3, 1, 0];
        let values = [0, 3, 4, 133, 134, 135].map(|offset| decode_value(table.into_iter(), offset));
        assert_eq!(values, [Some(0), Some(0), Some(200), Some(200), Some(0), None]);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

        #[test]
        fn truncated_table_has_the_same_value_or_none(table: Vec<u8>, offset in 0..1000_u64, cut: usize) {
            let truncated = decode_value(table.iter().copied().take(cut % (table.len() + 1)), offset);
            prop_assert!(truncated.is_none() || truncated == decode_value(table.into_iter(), offset));
        }
    }
}
