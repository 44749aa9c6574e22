//! `cargo xtask model [--deep]`: all checks, with what they found.

#![allow(clippy::print_stdout)] // talking to people is this program's work

use anyhow::{Result, bail};
use leasehold_model::checks::{
    Effort, claim, crash, edits, epoch, hand_off, lifecycle, losses, register, sequence, timed,
    tokens,
};

fn main() -> Result<()> {
    let effort = match std::env::args().nth(1).as_deref() {
        Some("--deep") => Effort::Deep,
        Some("--quick") => Effort::Quick,
        None => Effort::Full,
        Some(_) => bail!("usage: leasehold-model [--quick | --deep]"),
    };
    let mut failed = 0;
    for check in [
        lifecycle::hold,
        timed::hold,
        timed::found_broken,
        tokens::hold,
        tokens::found_broken,
        losses::hold,
        losses::found_broken,
        register::hold,
        register::found_broken,
        edits::hold,
        edits::found_broken,
        hand_off::hold,
        hand_off::found_broken,
        sequence::hold,
        sequence::found_broken,
        claim::hold,
        claim::found_broken,
        crash::hold,
        crash::found_broken,
        epoch::hold,
        epoch::found_broken,
    ] {
        for report in check(effort) {
            println!("{report}");
            failed += usize::from(!report.complaints.is_empty());
        }
    }
    if failed > 0 {
        bail!("{failed} checks failed");
    }
    Ok(())
}
