//! What an operator sees and does.

mod health;
mod jobs;
mod looking;
mod moving;
mod quiet;
mod roll_call;
mod surveying;
