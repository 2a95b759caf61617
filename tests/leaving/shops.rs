//! Random shops, in which some buyers hang up and some sales are far slower or quicker than usual.

use fastrand::Rng;
use futures_util::future::join_all;
use tokio::time::{sleep, timeout};

use crate::shop::{ITEM, Shop, ms};

#[tokio::test(start_paused = true)]
#[cfg_attr(not(feature = "slow"), ignore = "needs --features slow")]
async fn random_shops_rarely_oversell_and_serve_most_buyers() {
    let (mut oversold, mut served) = (0, 0);
    for seed in 0..400 {
        let shop = Shop::new();
        served += serve_buyers(&shop, &mut Rng::with_seed(seed)).await;
        oversold += shop.oversales.get();
    }

    println!("of 60 000 calls, {served} were served and {oversold} oversold");
    assert!(oversold <= 65 && served >= 53_500, "{oversold} oversold, {served} served");
}

/// Lets 150 buyers arrive at random times. Returns how many of them are served.
async fn serve_buyers(shop: &Shop, rng: &mut Rng) -> usize {
    let usual = ms(rng.choice([20, 50, 150, 400, 1_000, 2_000, 4_000]).unwrap());
    let mean_gap = usual * rng.u32(2..=10);
    let sold_out_percent = rng.choice([0, 0, 10, 30]).unwrap();
    let hang_up_percent = rng.choice([5, 15, 30]).unwrap();
    let wait = ms(rng.choice([3_000, 3_000, 10_000]).unwrap());
    let mut arrival = ms(0);
    let buyers = (0..150).map(|_| {
        arrival += mean_gap.mul_f64(-(1.0 - rng.f64()).ln());
        let is_sold_out = rng.u32(..100) < sold_out_percent;
        let percent = if rng.u32(..20) == 0 { rng.u32(150..400) } else { rng.u32(50..150) };
        let hangs_up = rng.u32(..100) < hang_up_percent;
        let patience = if hangs_up { usual.mul_f64(rng.f64() * 2.0) } else { ms(600_000) };
        let arrives = sleep(arrival);
        async move {
            arrives.await;
            let sale = shop.stock(ITEM).wait(wait).run(async |_| match is_sold_out {
                true => sleep(ms(1)).await,
                false => shop.write(usual * percent / 100).await,
            });
            matches!(timeout(patience, sale).await, Ok(Ok(())))
        }
    });
    join_all(buyers).await.into_iter().filter(|is_served| *is_served).count()
}
