import java.util.Arrays;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import org.redisson.Redisson;
import org.redisson.api.RAtomicLong;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.ShardedSubscriptionMode;

/**
 * A service with Redisson that does what lines on its input say: {@code <thread> <verb> <key> [<number>]}. Each thread
 * answers with a line {@code <thread> <answer>}; a lock belongs to the thread that took it.
 */
public class Peer {
    public static void main(String[] arguments) {
        Config config = new Config();
        useServers(config, arguments[0], ShardedSubscriptionMode.valueOf(arguments[2]));
        config.setLockWatchdogTimeout(Long.parseLong(arguments[1]));
        RedissonClient redisson = Redisson.create(config);
        Map<String, ExecutorService> threads = new ConcurrentHashMap<>();
        say("main", "ready");
        Scanner lines = new Scanner(System.in);
        while (lines.hasNextLine()) {
            String[] words = lines.nextLine().split(" ");
            threads.computeIfAbsent(words[0], name -> Executors.newSingleThreadExecutor()).submit(() -> {
                try {
                    say(words[0], answer(redisson, words));
                } catch (Throwable error) {
                    say(words[0], "error " + error);
                }
            });
        }
        // The test is over, however it ended.
        System.exit(0);
    }

    /** Reads a URL of distlock: {@code <scheme>://<host>,<host>/<service>}. */
    private static void useServers(Config config, String url, ShardedSubscriptionMode channels) {
        String[] parts = url.split("://|/");
        String[] hosts = Arrays.stream(parts[1].split(",")).map(host -> "redis://" + host).toArray(String[]::new);
        switch (parts[0]) {
            case "redis-cluster" -> config.useClusterServers().addNodeAddress(hosts).setShardedSubscriptionMode(channels);
            case "redis-sentinel" -> config.useSentinelServers().addSentinelAddress(hosts).setMasterName(parts[2]);
            default -> config.useSingleServer().setAddress(hosts[0]);
        }
    }

    private static String answer(RedissonClient redisson, String[] words) throws InterruptedException {
        String key = words[2];
        RLock lock = redisson.getLock(key);
        switch (words[1]) {
            case "lock":
                lock.lock();
                return "locked";
            case "try":
                return lock.tryLock(Long.parseLong(words[3]), TimeUnit.MILLISECONDS) ? "locked" : "busy";
            case "unlock":
                lock.unlock();
                return "unlocked";
            case "force":
                return lock.forceUnlock() ? "unlocked" : "free";
            case "token":
                return redisson.getFencedLock(key).lockAndGetToken().toString();
            case "read":
                redisson.getReadWriteLock(key).readLock().lock();
                return "locked";
            case "work":
                return work(redisson, lock, Integer.parseInt(words[3]));
            default:
                return "error no verb " + words[1];
        }
    }

    /** Enters often, and looks each time whether somebody else is inside. */
    private static String work(RedissonClient redisson, RLock lock, int rounds) throws InterruptedException {
        RAtomicLong inside = redisson.getAtomicLong("inside");
        for (int round = 0; round < rounds; round++) {
            lock.lock();
            try {
                if (inside.incrementAndGet() != 1) {
                    return "error not alone";
                }
                Thread.sleep(1);
                inside.decrementAndGet();
            } finally {
                lock.unlock();
            }
        }
        return "done";
    }

    private static synchronized void say(String thread, String answer) {
        System.out.println(thread + " " + answer);
        System.out.flush();
    }
}
