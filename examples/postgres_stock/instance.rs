//! One instance of the shop's service: this very program, started again as a process of its own.

use std::env;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, ExitCode, Stdio};
use std::time::Duration;

use distlock::LockClient;
use futures_util::future::try_join_all;

use crate::ways::{Sale, Strategy};
use crate::{Result, SKU_ID, TILLS, causes, connect};

/// The parent's handle to an instance. Dropping it kills the process.
pub(crate) struct Instance {
    process: Child,
    said: BufReader<ChildStdout>,
}

/// The counts of an instance, or of one of its tills.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Count {
    pub(crate) sold: u32,
    /// Attempts that ended without a sale although there were items.
    pub(crate) repeated: u32,
}

impl Instance {
    pub(crate) fn start(strategy: Strategy, url: &str) -> Result<Self> {
        let mut process = Command::new(env::current_exe()?)
            .env(STRATEGY, strategy.name())
            .env(DATABASE, url)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let said = BufReader::new(process.stdout.take().ok_or("its output is piped")?);
        Ok(Self { process, said })
    }

    /// Waits until the instance is ready.
    pub(crate) fn is_ready(&mut self) -> Result<()> {
        if self.line()? == READY { Ok(()) } else { Err("an instance could not begin".into()) }
    }

    pub(crate) fn go(&mut self) -> Result<()> {
        Ok(self.process.stdin.as_mut().ok_or("its input is piped")?.write_all(b"go\n")?)
    }

    /// Waits until nothing is left to sell.
    pub(crate) fn result(mut self) -> Result<Count> {
        let line = self.line()?;
        let (sold, repeated) = line.split_once(' ').ok_or("an instance has failed")?;
        Ok(Count { sold: sold.parse()?, repeated: repeated.parse()? })
    }

    fn line(&mut self) -> io::Result<String> {
        let mut line = String::new();
        self.said.read_line(&mut line)?;
        Ok(line.trim_end().to_owned())
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// The instance's side: carries out the order in the environment, if there is one.
pub(crate) fn carry_out() -> Option<ExitCode> {
    let name = env::var(STRATEGY).ok()?;
    let work = || {
        let strategy = Strategy::ALL
            .into_iter()
            .find(|strategy| strategy.name() == name)
            .ok_or("no such strategy")?;
        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(sell_out(strategy))
    };
    match work() {
        Ok(Count { sold, repeated }) => {
            println!("{sold} {repeated}");
            Some(ExitCode::SUCCESS)
        }
        Err(error) => {
            eprintln!("postgres_stock: {name}: {}", causes(&*error));
            Some(ExitCode::FAILURE)
        }
    }
}

/// The tills sell side by side, each with a connection of its own.
async fn sell_out(strategy: Strategy) -> Result<Count> {
    let url = env::var(DATABASE)?;
    let databases = try_join_all((0..TILLS).map(|_| connect(&url))).await?;
    let locks = LockClient::connect(&url).await?;
    // From here on `#[distributed_lock]` uses this client.
    locks.install_default()?;
    println!("{READY}");
    io::stdin().read_line(&mut String::new())?;
    let tills = databases.into_iter().map(|mut database| async move {
        let mut count = Count::default();
        loop {
            match strategy.sell(&mut database, SKU_ID).await? {
                Sale::Repeat => count.repeated += 1,
                Sale::Sold => count.sold += 1,
                Sale::SoldOut => return Result::Ok(count),
            }
        }
    });
    let counts = try_join_all(tills).await?;
    locks.shutdown(Duration::from_secs(1)).await?;
    Ok(Count {
        sold: counts.iter().map(|till| till.sold).sum(),
        repeated: counts.iter().map(|till| till.repeated).sum(),
    })
}

const READY: &str = "ready";

const DATABASE: &str = "POSTGRES_STOCK_DATABASE";
const STRATEGY: &str = "POSTGRES_STOCK_STRATEGY";
