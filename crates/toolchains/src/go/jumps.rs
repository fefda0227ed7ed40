//! Turns the forward jumps of Go's compiler into direct branches.
//!
//! Go divides a function into segments, and enters them through a table, both for a jump and to resume a goroutine:
//!
//! ```text
//! block                     ;; a call leaves it to unwind the stack
//!   loop                    ;; a jump is `i32.const ENTRY; local.set 0; br` to this loop
//!     block … block         ;; one for each segment
//!       local.get 0; br_table
//!     end SEGMENT end SEGMENT …
//! ```
//!
//! The entries keep their numbers, because tracebacks depend on them. A function of any other shape stays unchanged.

use std::{collections::BTreeSet, ops::Range};

use anyhow::Context as _;
use wasm_encoder::{CodeSection, InstructionSink, Module, RawSection, SectionId};
use wasmparser::{BlockType, FunctionBody, KnownCustom, Name, Operator, OperatorsReader, Parser, Payload};

/// The local that selects an entry of the table.
const ENTRY: u32 = 0;

/// Functions of Go's runtime that change where their caller can resume.
#[derive(Debug, Default)]
struct Runtime {
    /// After a recovered panic, the caller resumes before this call.
    deferreturn: BTreeSet<u32>,
    /// The caller never resumes after this call.
    sigpanic: BTreeSet<u32>,
}

/// The start of a function, up to its first segment.
struct Dispatch {
    /// The segment of each entry. The last is the default, and the last segment.
    table: Vec<u32>,
    /// The bytes of `local.get` and `br_table`.
    bytes: Range<u64>,
    loop_bytes: Option<Range<u64>>,
}

/// What the segments of a function do.
#[derive(Default)]
struct Flow {
    /// The bytes of each forward jump's `br`, and the label that reaches its segment directly.
    forward: Vec<(Range<u64>, u32)>,
    /// The segments that a backward jump enters.
    repeated: BTreeSet<u32>,
    /// The segments in which a goroutine can resume.
    resumed: BTreeSet<u32>,
}

/// Rewrites all functions of a module that Go has linked.
pub fn with_direct_jumps(module: &[u8]) -> anyhow::Result<Vec<u8>> {
    let payloads = Parser::new(0).parse_all(module).collect::<Result<Vec<_>, _>>().context("reading the Go compiler's output")?;
    let runtime = Runtime::named_in(&payloads);
    let mut code = CodeSection::new();
    for payload in &payloads {
        if let Payload::CodeSectionEntry(body) = payload {
            code.raw(rewritten(body, &runtime).as_deref().unwrap_or(body.as_bytes()));
        }
    }
    let mut result = Module::new();
    for (id, range) in payloads.iter().filter_map(Payload::as_section) {
        if id == u8::from(SectionId::Code) {
            result.section(&code);
        } else {
            result.section(&RawSection { id, data: &module[range.start as usize..range.end as usize] });
        }
    }
    Ok(result.finish())
}

/// `None` for an unknown shape.
fn rewritten(body: &FunctionBody<'_>, runtime: &Runtime) -> Option<Vec<u8>> {
    let mut operators = body.get_operators_reader().ok()?;
    let dispatch = Dispatch::read(&mut operators)?;
    let flow = Flow::read(&mut operators, &dispatch, runtime)?;

    let (start, old) = (body.range().start, body.as_bytes());
    let (mut new, mut copied) = (Vec::with_capacity(old.len() + 16), 0);
    let mut replace = |bytes: &Range<u64>, write: &dyn Fn(&mut InstructionSink<'_>)| {
        new.extend_from_slice(&old[copied..(bytes.start - start) as usize]);
        write(&mut InstructionSink::new(&mut new));
        copied = (bytes.end - start) as usize;
    };
    // The head of a loop checks for an interruption. Without backward jumps, the check at the start of the function is enough.
    if let Some(bytes) = dispatch.loop_bytes.as_ref().filter(|_| flow.repeated.is_empty()) {
        replace(bytes, &|code| _ = code.block(wasm_encoder::BlockType::Empty));
    }
    // A segment that only its predecessors enter can keep values in registers. Without names, any segment may resume.
    let is_entered = |segment| segment == 0 || runtime.deferreturn.is_empty() || flow.enters(segment);
    replace(&dispatch.bytes, &|code| dispatch.write(code, is_entered));
    for (bytes, label) in &flow.forward {
        replace(bytes, &|code| _ = code.br(*label));
    }
    new.extend_from_slice(&old[copied..]);
    Some(new)
}

impl Runtime {
    fn named_in(payloads: &[Payload<'_>]) -> Self {
        let mut runtime = Self::default();
        for payload in payloads {
            let Payload::CustomSection(section) = payload else { continue };
            let KnownCustom::Name(names) = section.as_known() else { continue };
            for subsection in names.flatten() {
                let Name::Function(functions) = subsection else { continue };
                for function in functions.into_iter().flatten() {
                    match function.name {
                        "runtime.deferreturn" => _ = runtime.deferreturn.insert(function.index),
                        "runtime.sigpanic" => _ = runtime.sigpanic.insert(function.index),
                        _ => {}
                    }
                }
            }
        }
        runtime
    }
}

impl Dispatch {
    fn read(operators: &mut OperatorsReader<'_>) -> Option<Self> {
        // The bytes of each opened label, if it is a loop.
        let mut labels = Vec::new();
        let start = loop {
            let (operator, at) = operators.read_with_offset().ok()?;
            match operator {
                Operator::GlobalGet { .. } | Operator::LocalSet { local_index: 1.. } if labels.is_empty() => {}
                Operator::Block { blockty: BlockType::Empty } => labels.push(None),
                Operator::Loop { blockty: BlockType::Empty } => labels.push(Some(at..operators.original_position())),
                Operator::LocalGet { local_index: ENTRY } => break at,
                _ => return None,
            }
        };
        let Operator::BrTable { targets } = operators.read().ok()? else { return None };
        let bytes = start..operators.original_position();
        let table = targets.targets().chain([Ok(targets.default())]).collect::<Result<Vec<_>, _>>().ok()?;
        let (outer, segments) = labels.split_at(labels.len().checked_sub(targets.default() as usize + 1)?);
        let loop_bytes = match outer {
            [] | [None] => None,
            [Some(bytes)] | [None, Some(bytes)] => Some(bytes.clone()),
            _ => return None,
        };
        let is_known = table[0] == 0 && table.is_sorted() && segments.iter().all(Option::is_none);
        (is_known && matches!(operators.read(), Ok(Operator::End))).then_some(Self { table, bytes, loop_bytes })
    }

    fn segment_of(&self, entry: usize) -> u32 {
        self.table[entry.min(self.table.len() - 1)]
    }

    /// A call enters the first segment without the table. The entry of a segment that is never entered traps.
    fn write(&self, code: &mut InstructionSink<'_>, is_entered: impl Fn(u32) -> bool) {
        let mut labels: Vec<u32> = self.table.iter().map(|segment| if is_entered(*segment) { segment + 1 } else { 0 }).collect();
        let default = labels.pop().expect("a table has a default");
        code.local_get(ENTRY).i32_eqz().br_if(0);
        code.block(wasm_encoder::BlockType::Empty).local_get(ENTRY).br_table(labels, default).end().unreachable();
    }
}

impl Flow {
    fn read(operators: &mut OperatorsReader<'_>, dispatch: &Dispatch, runtime: &Runtime) -> Option<Self> {
        let (mut flow, last) = (Self::default(), dispatch.segment_of(usize::MAX));
        // `depth` counts the blocks that are open within the segment.
        let (mut segment, mut depth) = (0, 0);
        let (mut previous, mut callee) = ([Operator::Nop, Operator::Nop], None);
        loop {
            let (operator, at) = operators.read_with_offset().ok()?;
            let outside = depth + last - segment;
            let is_loop = |label: u32| dispatch.loop_bytes.is_some() && label == outside;
            match operator {
                Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } => depth += 1,
                Operator::End if depth > 0 => depth -= 1,
                Operator::End if segment < last => segment += 1,
                Operator::End => return Some(flow),
                Operator::Call { function_index } => {
                    callee = Some(function_index);
                    flow.resumed.extend(runtime.deferreturn.contains(&function_index).then_some(segment));
                }
                Operator::CallIndirect { .. } => callee = None,
                Operator::Br { relative_depth } if is_loop(relative_depth) => {
                    let [Operator::I32Const { value }, Operator::LocalSet { local_index: ENTRY }] = previous else { return None };
                    match dispatch.segment_of(usize::try_from(value).ok()?) {
                        target if target > segment => flow.forward.push((at..operators.original_position(), depth + target - segment - 1)),
                        target => _ = flow.repeated.insert(target),
                    }
                }
                Operator::BrIf { relative_depth } if is_loop(relative_depth) => return None,
                // An ordinary call ends its segment. The call that grows the stack is inside an `if`, and repeats its segment.
                Operator::BrIf { relative_depth }
                    if relative_depth >= outside && !callee.is_some_and(|at| runtime.sigpanic.contains(&at)) =>
                {
                    flow.resumed.extend([segment + 1].into_iter().chain((depth > 0).then_some(segment)));
                }
                Operator::BrTable { .. } | Operator::TryTable { .. } | Operator::Try { .. } => return None,
                _ => {}
            }
            previous.swap(0, 1);
            previous[1] = operator;
        }
    }

    fn enters(&self, segment: u32) -> bool {
        self.repeated.contains(&segment) || self.resumed.contains(&segment)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RUNTIME: &str = "(func $runtime.deferreturn (result i32) i32.const 0) (func $runtime.sigpanic (result i32) i32.const 0)";

    /// The operators of a function with `body`, after the pass or without it.
    fn operators(runtime: &str, body: &str, is_rewritten: bool) -> String {
        let module =
            wat::parse_str(format!("(module {runtime} (func $other (result i32) i32.const 0) (func (param i32) {body}))")).unwrap();
        let module = if is_rewritten { with_direct_jumps(&module).unwrap() } else { module };
        wasmparser::validate(&module).unwrap();
        let bodies = Parser::new(0).parse_all(&module).filter_map(|payload| match payload.unwrap() {
            Payload::CodeSectionEntry(body) => Some(body),
            _ => None,
        });
        format!("{:02x?}", bodies.last().unwrap().as_bytes())
    }

    /// Four segments. Entries 1 and 2 are both in the second.
    fn function(head: &str, dispatch: &str, [first, second, third, fourth]: [&str; 4]) -> String {
        format!(
            "block $unwind {head} $top block $d block $c block $b block $a {dispatch} end {first} end {second} end {third} end {fourth} end end"
        )
    }

    const TABLE: &str = "local.get 0 br_table $a $b $b $c $d";

    #[track_caller]
    fn check(runtime: &str, before: [&str; 4], head: &str, table: &str, after: [&str; 4]) {
        let dispatch = format!("local.get 0 i32.eqz br_if $a block $trap local.get 0 br_table {table} end unreachable");
        assert_eq!(
            operators(runtime, &function("loop", TABLE, before), true),
            operators(runtime, &function(head, &dispatch, after), false)
        );
    }

    #[test]
    fn forward_jumps_become_branches() {
        let before = ["i32.const 1 if i32.const 3 local.set 0 br $top end", "i32.const 9 local.set 0 br $top", "", ""];
        let after = ["i32.const 1 if i32.const 3 local.set 0 br $c end", "i32.const 9 local.set 0 br $d", "", ""];
        check(RUNTIME, before, "block", "$a $trap $trap $trap $trap", after);
        check("", before, "block", "$a $b $b $c $d", after);
    }

    /// The head of the loop is what interrupts an endless program.
    #[test]
    fn backward_jumps_keep_the_loop() {
        let endless = ["", "i32.const 2 local.set 0 br $top", "", "i32.const 3 local.set 0 br $top"];
        check(RUNTIME, endless, "loop", "$a $b $b $c $trap", endless);
    }

    #[test]
    fn keeps_the_entries_at_which_a_goroutine_resumes() {
        for (second, table) in [
            ("call $other br_if $unwind", "$a $trap $trap $c $trap"),
            ("call $runtime.deferreturn br_if $unwind", "$a $b $b $c $trap"),
            ("i32.const 1 if call $other br_if $unwind end", "$a $b $b $c $trap"),
            ("i32.const 1 if call $runtime.sigpanic br_if $unwind end", "$a $trap $trap $trap $trap"),
        ] {
            check(RUNTIME, ["", second, "", ""], "block", table, ["", second, "", ""]);
        }
    }

    #[test]
    fn unknown_shapes_stay_unchanged() {
        let jump = "i32.const 3 local.set 0 br $top";
        for (dispatch, second) in [
            (TABLE, "local.get 0 local.set 0 br $top"),
            (TABLE, "i32.const 3 local.set 0 i32.const 1 br_if $top"),
            (TABLE, "local.get 0 br_table $top $c"),
            ("local.get 0 br_table $b $a $c $d", ""),
            ("local.get 0 br_table $a $b", ""),
            ("i32.const 0 br_table $a $b $c $d", ""),
        ] {
            let body = function("loop", dispatch, [jump, second, "", ""]);
            assert_eq!(operators(RUNTIME, &body, true), operators(RUNTIME, &body, false), "{body}");
        }
    }
}
