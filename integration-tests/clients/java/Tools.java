import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Arrays;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.kafka.common.utils.internals.Exit;

/**
 * Runs Kafka's tools in one process. Each line of the input has a tool's class in `org.apache.kafka.tools` and its arguments, separated by
 * tabs. What the tool prints is followed by the line `exit CODE`. The process ends with its input.
 */
public final class Tools {
    private Tools() {}

    public static void main(String[] arguments) throws Exception {
        System.setErr(System.out);
        AtomicInteger code = new AtomicInteger();
        Exit.setExitProcedure((status, message) -> code.compareAndSet(0, status));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            String[] words = line.split("\t");
            Object rest = Arrays.copyOfRange(words, 1, words.length);
            Class.forName("org.apache.kafka.tools." + words[0]).getMethod("main", String[].class).invoke(null, rest);
            System.out.println("exit " + code.getAndSet(0));
        }
        Runtime.getRuntime().halt(0);
    }
}
