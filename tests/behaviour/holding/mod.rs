//! One hold, from its acquire to its release or its loss.

mod abandoned;
mod acquire;
mod background;
mod blocking_work;
mod cancel;
mod cut_off;
mod finishing;
mod handing_over;
mod held;
mod late_start;
mod leftovers;
mod loss;
mod min_hold;
mod min_hold_added;
mod never_without_lock;
mod reentrancy;
mod release;
mod scopes;
mod second_grant;
mod signalled;
