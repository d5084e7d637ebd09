import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Scanner;
import org.apache.spark.sql.SparkSession;

/** Reads lines of the form `DIRECTORY STATEMENT`, and writes each result to its directory as Parquet. */
public class Sql {
    public static void main(String[] arguments) {
        try (var lines = new Scanner(System.in, StandardCharsets.UTF_8)) {
            var spark = SparkSession.builder().getOrCreate();
            while (lines.hasNextLine()) {
                var parts = lines.nextLine().split(" ", 2);
                var result = spark.sql(parts[1]);
                if (result.columns().length > 0) {
                    result.coalesce(1).write().parquet(parts[0]);
                }
                Files.createFile(Path.of(parts[0] + ".done"));
            }
        } catch (Exception error) {
            error.printStackTrace();
            System.exit(1);
        }
    }
}
