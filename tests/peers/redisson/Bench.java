import com.sun.management.OperatingSystemMXBean;
import java.lang.management.ManagementFactory;
import java.net.URI;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;

/** Runs Redisson as a child of the benchmark. Protocol: `tests/bench/versus/station.rs`. */
public class Bench {
    private static final long LEASE_MS = 10_000;
    private static final long TURN_NS = 50_000_000;
    private static final long BETWEEN_RELEASES_MS = 15;
    /** The JVM is slow until the JIT has compiled the hot code. */
    private static final long WARM_UP_NS = 30_000_000_000L;

    private final RedissonClient redisson;
    private final Map<String, Long> settings;
    private final ExecutorService threads = Executors.newCachedThreadPool();

    private Bench(RedissonClient redisson, Map<String, Long> settings) {
        this.redisson = redisson;
        this.settings = settings;
    }

    public static void main(String[] arguments) throws Exception {
        Config config = new Config();
        config.useSingleServer().setAddress("redis://" + URI.create(arguments[3]).getAuthority());
        config.setLockWatchdogTimeout(LEASE_MS);
        Map<String, Long> settings = new HashMap<>();
        for (int at = 4; at < arguments.length; at++) {
            String[] setting = arguments[at].split("=");
            settings.put(setting[0], Long.parseLong(setting[1]));
        }
        Bench bench = new Bench(Redisson.create(config), settings);
        switch (arguments[1]) {
            case "uncontended" -> bench.uncontended();
            case "contended-share" -> bench.contended();
            case "hand-over" -> bench.handOver();
            case "watchdog" -> bench.watchdog();
            default -> throw new IllegalArgumentException(arguments[1]);
        }
        System.out.println("done");
        System.exit(0);
    }

    private long setting(String name) {
        return settings.getOrDefault(name, 0L);
    }

    private RLock lock(long key) {
        return redisson.getLock("bench:lock:" + key);
    }

    private void uncontended() throws Exception {
        int tasks = (int) setting("tasks");
        pairs(tasks, WARM_UP_NS);
        while (true) {
            ready();
            long begun = System.nanoTime();
            long cpu = cpu();
            long pairs = pairs(tasks, TURN_NS);
            report("elapsed_ns", System.nanoTime() - begun);
            report("cpu_ns", cpu() - cpu);
            report("pairs", pairs);
        }
    }

    private long pairs(int tasks, long time) throws Exception {
        long until = System.nanoTime() + time;
        long sum = 0;
        for (long pairs : inThreads(tasks, task -> {
            long pairs = 0;
            while (System.nanoTime() < until) {
                RLock lock = lock(task);
                lock.lock();
                lock.unlock();
                pairs++;
            }
            return pairs;
        })) {
            sum += pairs;
        }
        return sum;
    }

    private void warmUpWaiting(int waiters) throws Exception {
        // Use a key unique to this process, since other processes are warming up too.
        long own = (1L << 32) + ProcessHandle.current().pid();
        long until = System.nanoTime() + WARM_UP_NS / 3;
        inThreads(waiters, waiter -> {
            while (System.nanoTime() < until) {
                section(own, 0);
            }
            return 0;
        });
    }

    private void contended() throws Exception {
        int waiters = (int) setting("waiters");
        warmUpWaiting(waiters);
        ready();
        long cpu = cpu();
        List<List<long[]>> sections = inThreads(waiters, waiter -> {
            List<long[]> rows = new ArrayList<>();
            for (long round = 0; round < setting("share"); round++) {
                long asked = System.nanoTime();
                long[] section = section(0, setting("hold_us") * 1_000);
                rows.add(new long[] {waiter, asked, section[0], section[1]});
            }
            return rows;
        });
        report("cpu_ns", cpu() - cpu);
        sections.forEach(rows -> rows.forEach(row -> report("section", row)));
    }

    /** Runs one section under the lock, and returns its start and duration. */
    private long[] section(long key, long work) {
        RLock lock = lock(key);
        lock.lock();
        try {
            long begun = System.nanoTime();
            while (System.nanoTime() - begun < work) {
                Thread.onSpinWait();
            }
            return new long[] {begun, System.nanoTime() - begun};
        } finally {
            lock.unlock();
        }
    }

    private void handOver() throws Exception {
        int keys = (int) setting("keys");
        warmUpWaiting(2);
        if (setting("holds") == 1) {
            for (int key = 0; key < keys; key++) {
                lock(key).lock();
            }
            ready();
            Thread.sleep(setting("wait_ms"));
            for (int key = 0; key < keys; key++) {
                Thread.sleep(BETWEEN_RELEASES_MS);
                long released = System.nanoTime();
                lock(key).unlock();
                report("released", key, released);
            }
            return;
        }
        ready();
        int waiters = (int) setting("waiters");
        List<long[]> began = inThreads(keys * waiters, waiter -> new long[] {waiter / waiters, section(waiter / waiters, 0)[0]});
        began.forEach(row -> report("began", row));
    }

    private void watchdog() throws Exception {
        int takers = 128;
        long locks = setting("locks");
        inThreads(takers, taker -> {
            for (long key = taker; key < locks; key += takers) {
                lock(key).lock();
            }
            return 0;
        });
        Thread.sleep(LEASE_MS / 3);
        ready();
        long cpu = cpu();
        Thread.sleep(setting("window_ms"));
        report("cpu_ns", cpu() - cpu);
        System.out.println("bytes NaN");
        System.out.println("latest_renewal NaN");
        Thread.sleep(LEASE_MS / 3);
    }

    private interface Work<T> {
        T run(int thread) throws Exception;
    }

    private <T> List<T> inThreads(int count, Work<T> work) throws Exception {
        List<Callable<T>> parts = new ArrayList<>();
        for (int thread = 0; thread < count; thread++) {
            int number = thread;
            parts.add(() -> work.run(number));
        }
        List<T> results = new ArrayList<>();
        for (Future<T> result : threads.invokeAll(parts)) {
            results.add(result.get());
        }
        return results;
    }

    private static void ready() throws Exception {
        System.out.println("ready");
        System.out.flush();
        // Wait for a line. End of input means that the benchmark is over.
        int read;
        while ((read = System.in.read()) != '\n') {
            if (read < 0) {
                System.exit(0);
            }
        }
    }

    private static void report(String name, long... values) {
        StringBuilder row = new StringBuilder(name);
        for (long value : values) {
            row.append(' ').append(value);
        }
        System.out.println(row);
    }

    private static long cpu() {
        return ((OperatingSystemMXBean) ManagementFactory.getOperatingSystemMXBean()).getProcessCpuTime();
    }
}
