import java.io.IOException;
import java.io.OutputStream;

/** Ties a program to the test that has started it. */
final class Input {
    private Input() {}

    /** Halts the process when its standard input ends. */
    static void haltAtEnd() {
        Thread listener = new Thread(() -> {
            try {
                System.in.transferTo(OutputStream.nullOutputStream());
            } catch (IOException error) {
                // The process that started this one has ended.
            }
            Runtime.getRuntime().halt(0);
        });
        listener.setDaemon(true);
        listener.start();
    }
}
