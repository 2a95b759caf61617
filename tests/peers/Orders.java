import java.util.HashMap;
import java.util.Map;
import java.util.Scanner;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.Lock;
import java.util.function.LongUnaryOperator;

/**
 * Runs the commands that a Java peer reads from stdin: {@code <thread> <verb> <key> [<number>]}.
 * Each thread replies with {@code <thread> <answer>}; a lock belongs to the thread that took it.
 */
class Orders {
    interface Service {
        String answer(String[] words) throws InterruptedException;
    }

    static void serve(Service service) {
        Map<String, ExecutorService> threads = new HashMap<>();
        say("main", "ready");
        Scanner lines = new Scanner(System.in);
        while (lines.hasNextLine()) {
            String[] words = lines.nextLine().split(" ");
            threads.computeIfAbsent(words[0], name -> Executors.newSingleThreadExecutor()).submit(() -> {
                try {
                    say(words[0], service.answer(words));
                } catch (Throwable error) {
                    say(words[0], "error " + error);
                }
            });
        }
        // Stdin has closed, so the test is over.
        System.exit(0);
    }

    /** Runs a verb common to all locks. {@code inside} adds to the holder count and returns it. */
    static String carryOut(String[] words, Lock lock, LongUnaryOperator inside) throws InterruptedException {
        switch (words[1]) {
            case "lock":
                lock.lock();
                return "locked";
            case "try":
                return lock.tryLock(Long.parseLong(words[3]), TimeUnit.MILLISECONDS) ? "locked" : "busy";
            case "unlock":
                lock.unlock();
                return "unlocked";
            case "work":
                return work(lock, inside, Integer.parseInt(words[3]));
            default:
                return "error no verb " + words[1];
        }
    }

    /** Takes the lock {@code rounds} times, and checks that there is no other holder. */
    private static String work(Lock lock, LongUnaryOperator inside, int rounds) throws InterruptedException {
        for (int round = 0; round < rounds; round++) {
            lock.lock();
            try {
                if (inside.applyAsLong(1) != 1) {
                    return "error not alone";
                }
                Thread.sleep(1);
                inside.applyAsLong(-1);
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
