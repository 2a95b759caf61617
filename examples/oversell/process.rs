//! An instance as a process of its own: this very binary, started again.

use std::env;
use std::error::Error;
use std::io::{self, BufRead, BufReader, Write};
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::Sender;
use std::thread;
use std::time::Duration;

use distlock::LockClient;
use tokio::sync::oneshot;

use crate::instance::{Instance, Message, Order, SaleMethod};

/// The parent's handle to an instance.
pub(crate) struct Process(Child);

impl Process {
    /// Starts an instance, which waits for [`go`](Self::go). Its messages go to `sender`.
    pub(crate) fn start(
        order: &Order,
        lock_url: &str,
        sender: Sender<(u32, Message)>,
    ) -> io::Result<Self> {
        let mut child = Command::new(env::current_exe()?)
            .arg(FIRST_ARGUMENT)
            .args([order.instance.to_string(), order.sku_id.to_string(), order.method.to_string()])
            .arg(order.stop_in_sale.unwrap_or(0).to_string())
            .arg(&order.file)
            .env(LOCK_URL, lock_url)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let lines = BufReader::new(child.stdout.take().expect("piped")).lines();
        let instance = order.instance;
        thread::spawn(move || {
            let mut is_over = false;
            for line in lines.map_while(Result::ok) {
                let told = Message::from(&*line);
                is_over = matches!(told, Message::Done { .. } | Message::Failed(_));
                let _ = sender.send((instance, told));
            }
            if !is_over {
                let _ = sender.send((
                    instance,
                    Message::Failed("exited before it finished selling".to_owned()),
                ));
            }
        });
        Ok(Self(child))
    }
}

impl Instance for Process {
    fn id(&self) -> String {
        self.0.id().to_string()
    }

    fn go(&mut self) {
        // If the process has exited, the message channel reports it.
        let _ = self.0.stdin.as_mut().expect("piped").write_all(b"go\n");
    }

    fn kill(&mut self) {
        // On Unix this is SIGKILL: the process cannot catch it and releases nothing.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The instance's side: carries out the order in the arguments, if there is one.
pub(crate) fn carry_out(mut arguments: impl Iterator<Item = String>) -> Option<ExitCode> {
    if arguments.next()? != FIRST_ARGUMENT {
        return None;
    }
    let arguments: Vec<_> = arguments.collect();
    let told = read(&arguments).and_then(|order| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(sell(order))
    });
    if let Err(error) = told {
        tell(&Message::Failed(error.to_string()));
    }
    Some(ExitCode::SUCCESS)
}

async fn sell(order: Order) -> Result<(), Box<dyn Error>> {
    let locks = match order.method {
        SaleMethod::Locked => Some(LockClient::connect(&env::var(LOCK_URL)?).await?),
        SaleMethod::Conditional | SaleMethod::Unlocked => None,
    };
    if let Some(locks) = &locks {
        // From here on `#[distributed_lock]` uses this client.
        locks.install_default()?;
    }
    let (started, start) = oneshot::channel();
    thread::spawn(move || {
        let mut lines = io::stdin().lines();
        if lines.next().is_some() {
            let _ = started.send(());
        }
        // The parent's end of the pipe closes with the parent, however that ends.
        if lines.next().is_none() {
            std::process::exit(1);
        }
    });
    let go = async {
        let _ = start.await;
    };
    order.carry_out(go, |message| tell(&message)).await;
    if let Some(locks) = locks {
        locks.shutdown(Duration::from_secs(1)).await?;
    }
    Ok(())
}

fn tell(message: &Message) {
    // A failed write means that the parent has exited, so this process is about to exit too.
    let _ = writeln!(io::stdout(), "{message}");
}

fn read(arguments: &[String]) -> Result<Order, Box<dyn Error>> {
    let [instance, sku_id, method, stop_in_sale, file] = arguments else {
        return Err(
            "these arguments are internal: the example passes them to its child processes".into()
        );
    };
    Ok(Order {
        file: file.into(),
        instance: instance.parse()?,
        sku_id: sku_id.parse()?,
        method: method.parse()?,
        stop_in_sale: Some(stop_in_sale.parse()?).filter(|sale| *sale > 0),
    })
}

const FIRST_ARGUMENT: &str = "instance";
const LOCK_URL: &str = "LOCK_URL";
