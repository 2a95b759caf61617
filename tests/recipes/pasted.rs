//! The recipes compile in a crate of edition 2021 that has only the dependencies that their page names.

use crate::pages::{RARER_RECIPES, RECIPES, blocks, read};
use crate::user_crate::UserCrate;

#[test]
fn recipes_compile_with_the_dependencies_that_their_page_names() {
    let [service, main, seats, stock, transfer, payment] =
        blocks(RECIPES, "rust").try_into().unwrap();
    let example = |name: &str| read(&format!("examples/recipes/{name}.rs"));
    let shop_needs = blocks(RECIPES, "toml").concat();
    let [redis_needs, consumer_needs] = blocks(RARER_RECIPES, "toml").try_into().unwrap();
    let shop = |modules: &[String]| {
        let main = main.replace("mod stock;", &format!("mod stock {{ {stock} }}"));
        main.replace("mod service;", &format!("mod service {{ {service} }}")) + &as_modules(modules)
    };
    let page = |name: &str| {
        let page = format!("runtime/docs/{name}.md");
        let languages = ["rust", "rust,no_run", "rust,ignore"];
        as_modules(&languages.map(|language| blocks(&page, language)).concat())
    };
    let [cart, cache, rerun, fenced] = ["cart", "cache", "rerun", "fenced"].map(example);

    let crates = [
        ("shop", shop(&[transfer, payment, cart, cache, rerun, fenced]), shop_needs.clone()),
        ("seats", shop(&[seats]) + BILLING, shop_needs.clone()),
        ("stock in Redis", shop(&[example("redis_stock")]), shop_needs + &redis_needs),
        ("consumer", example("consumer"), consumer_needs),
        ("outbox", example("outbox"), "distlock\nsqlx\ntokio".to_owned()),
        ("fencing", page("fencing"), "distlock".to_owned()),
        ("guards", page("guards"), "distlock\ntokio".to_owned()),
        ("migrating", page("migrating"), "distlock\ntokio".to_owned()),
        ("jobs", page("jobs"), "distlock\ntokio".to_owned()),
        ("moving a job", example("moving_job"), "distlock\ntokio".to_owned()),
        ("nightly leader", example("nightly_leader"), "distlock\ntokio".to_owned()),
        ("repeated form", example("repeat_submit"), "distlock\ntokio".to_owned()),
        ("two servers", example("two_servers"), "axum\ndistlock\ntokio".to_owned()),
    ];

    for (name, code, dependencies) in crates {
        let dependencies = dependencies.lines().map(|line| line.split(' ').next().unwrap());
        // No recipe may need to allow a likely mistake.
        let checked = UserCrate::new(&code, dependencies).check(&["--forbid=deprecated"]);
        checked.unwrap_or_else(|errors| panic!("{name}: {errors}"));
    }
}

fn as_modules(blocks: &[String]) -> String {
    let modules = blocks.iter().enumerate().map(|(n, code)| format!("mod block_{n} {{\n{code}}}"));
    modules.collect::<Vec<_>>().join("\n")
}

/// The least that a user's client of the billing provider must have.
const BILLING: &str = "mod billing {
    #[derive(Clone)]
    pub struct Billing;
    impl Billing {
        pub async fn set_seats(&self, _: i64, _: i64, _: i64) -> std::io::Result<()> { Ok(()) }
    }
}";
