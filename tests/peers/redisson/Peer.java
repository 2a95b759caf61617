import java.util.Arrays;
import org.redisson.Redisson;
import org.redisson.api.RLock;
import org.redisson.api.RedissonClient;
import org.redisson.config.Config;
import org.redisson.config.ShardedSubscriptionMode;

/** A service with Redisson that carries out {@link Orders}. */
public class Peer {
    public static void main(String[] arguments) {
        Config config = new Config();
        useServers(config, arguments[0], ShardedSubscriptionMode.valueOf(arguments[2]));
        config.setLockWatchdogTimeout(Long.parseLong(arguments[1]));
        RedissonClient redisson = Redisson.create(config);
        Orders.serve(words -> answer(redisson, words));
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
        return switch (words[1]) {
            case "force" -> lock.forceUnlock() ? "unlocked" : "free";
            case "token" -> redisson.getFencedLock(key).lockAndGetToken().toString();
            case "read" -> {
                redisson.getReadWriteLock(key).readLock().lock();
                yield "locked";
            }
            default -> Orders.carryOut(words, lock, redisson.getAtomicLong("inside")::addAndGet);
        };
    }
}
