//! The recorder, which [traces](super) [state machines](Machine) while they run.

use alloc::boxed::Box;
use core::ops::Deref;

use super::Record;
use crate::machine::Machine;

/// The maximum number of rows in one record. Two replies of a thousand rows each, and the merged page, take about 200
/// KiB. A longer run is truncated.
const ROWS_MAX: usize = 4_096;

/// The destination of records.
pub trait Sink {
    /// Receives a finished record.
    fn take(&self, record: &Record);
}

/// The record of one run of a machine `M`, which is built while the machine runs.
pub trait Run<M>: Sized {
    /// Marks that all later events are omitted.
    fn leave_out(&mut self) {}
    /// Finishes the record.
    fn record(self, machine: &M) -> Record;
}

/// A [`Run`] that can record inputs of type `I`, together with the machine's outputs.
pub trait RecordsInput<M: Machine<I>, I>: Run<M> {
    /// The recorded form of an input.
    type Heard;
    /// The number of rows that recording this input adds, which counts towards the limit per record.
    fn rows(_: &I) -> usize {
        0
    }
    /// Converts an input to its recorded form. It is called first, because the machine consumes the input.
    fn receive(&mut self, input: &I) -> Self::Heard;
    /// Appends a converted input and the machine's output for it.
    fn note(&mut self, recorded: Self::Heard, output: &M::Step);
}

/// A machine whose inputs and outputs are recorded if there is a [`Sink`]. Dropping it finishes the record.
pub struct Recorded<'a, M, R: Run<M>, S: Sink> {
    machine: M,
    log: Option<Log<'a, R, S>>,
}

struct Log<'a, R, S> {
    sink: &'a S,
    run: Box<R>,
    rows: usize,
}

impl<'a, M, R: Run<M>, S: Sink> Recorded<'a, M, R, S> {
    /// Wraps a machine in its initial state. If there is a `sink`, `run` creates the empty record.
    pub fn new(machine: M, sink: Option<&'a S>, run: impl FnOnce(&M) -> R) -> Self {
        let log = sink.map(|sink| Log { sink, run: Box::new(run(&machine)), rows: 0 });
        Recorded { machine, log }
    }

    /// Passes an input to the machine, and records it with the output.
    pub fn on<I>(&mut self, input: I) -> M::Step
    where
        M: Machine<I>,
        R: RecordsInput<M, I>,
    {
        let recorded = self.current_record(|| R::rows(&input)).map(|run| run.receive(&input));
        let output = self.machine.on(input);
        if let Some((recorded, log)) = recorded.zip(self.log.as_mut()) {
            log.run.note(recorded, &output);
        }
        output
    }

    /// Records an event that is not an input, such as a request that the driver sends.
    pub fn record_event(&mut self, append: impl FnOnce(&mut R)) {
        self.current_record(|| 0).map(append);
    }

    /// The record in progress, if it can hold `rows` more rows. Otherwise, truncates and finishes the record.
    fn current_record(&mut self, rows: impl FnOnce() -> usize) -> Option<&mut R> {
        let log = self.log.as_mut()?;
        log.rows += rows();
        if log.rows > ROWS_MAX {
            log.run.leave_out();
            self.finish();
        }
        self.log.as_mut().map(|log| &mut *log.run)
    }

    fn finish(&mut self) {
        if let Some(log) = self.log.take() {
            log.sink.take(&log.run.record(&self.machine));
        }
    }
}

impl<M, R: Run<M>, S: Sink> Deref for Recorded<'_, M, R, S> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.machine
    }
}

impl<M, R: Run<M>, S: Sink> Drop for Recorded<'_, M, R, S> {
    fn drop(&mut self) {
        self.finish();
    }
}
