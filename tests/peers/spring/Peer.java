import java.net.URI;
import java.util.concurrent.locks.Lock;
import org.springframework.data.redis.connection.lettuce.LettuceConnectionFactory;
import org.springframework.data.redis.core.StringRedisTemplate;
import org.springframework.integration.redis.util.RedisLockRegistry;

/** A service with Spring's {@code RedisLockRegistry} that carries out {@link Orders}. */
public class Peer {
    /** The registry puts its name and a colon before each key. */
    private static final String REGISTRY = "stock";

    public static void main(String[] arguments) {
        URI server = URI.create(arguments[0]);
        LettuceConnectionFactory connections = new LettuceConnectionFactory(server.getHost(), server.getPort());
        connections.start();
        RedisLockRegistry registry = new RedisLockRegistry(connections, REGISTRY);
        registry.setRedisLockType(RedisLockRegistry.RedisLockType.valueOf(arguments[1]));
        StringRedisTemplate redis = new StringRedisTemplate(connections);
        Orders.serve(words -> {
            Lock lock = registry.obtain(words[2].substring(REGISTRY.length() + 1));
            return Orders.carryOut(words, lock, change -> redis.opsForValue().increment("inside", change));
        });
    }
}
