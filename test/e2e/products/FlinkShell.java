import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.flink.table.api.EnvironmentSettings;
import org.apache.flink.table.api.TableEnvironment;
import org.apache.flink.types.Row;

/**
 * Runs one statement of Flink SQL for each line of its input. It answers with a line "row", followed by tabs and values, for each
 * row, and then with "ok" or "error MESSAGE".
 *
 * <p>A query in streaming mode continues in the background. The line "STREAMED" returns the rows that it has found so far.
 */
public class FlinkShell {
    static final TableEnvironment batch = TableEnvironment.create(EnvironmentSettings.inBatchMode());
    static final TableEnvironment streaming = TableEnvironment.create(EnvironmentSettings.inStreamingMode());
    static final List<Row> streamed = new CopyOnWriteArrayList<>();
    static volatile Exception streamFailure;
    static TableEnvironment current = streaming; // the default of Flink's SQL client

    public static void main(String[] arguments) throws Exception {
        batch.getConfig().set("parallelism.default", "1");
        streaming.getConfig().set("parallelism.default", "1");
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null; ) {
            try {
                run(line);
                System.out.println("ok");
            } catch (Exception e) {
                e.printStackTrace();
                var causes = new StringBuilder("error");
                for (Throwable cause = e; cause != null; cause = cause.getCause()) {
                    causes.append(' ').append(cause.toString().replace('\n', ' '));
                }
                System.out.println(causes);
            }
        }
        System.exit(0);
    }

    static void run(String statement) throws Exception {
        if (statement.startsWith("SET 'execution.runtime-mode'")) { // only the SQL client has SET
            current = statement.endsWith("'batch'") ? batch : streaming;
        } else if (statement.startsWith("CREATE CATALOG")) {
            batch.executeSql(statement);
            streaming.executeSql(statement);
        } else if (statement.equals("STREAMED")) {
            if (streamFailure != null) {
                throw streamFailure;
            }
            streamed.forEach(FlinkShell::print);
        } else if (current == streaming && statement.startsWith("SELECT")) {
            var rows = streaming.executeSql(statement).collect();
            new Thread(() -> {
                try {
                    rows.forEachRemaining(streamed::add);
                } catch (Exception e) {
                    streamFailure = e;
                }
            }).start();
        } else {
            current.executeSql(statement).collect().forEachRemaining(FlinkShell::print);
        }
    }

    static void print(Row row) {
        System.out.println(IntStream.range(0, row.getArity()).mapToObj(i -> "\t" + row.getField(i)).collect(Collectors.joining("", "row", "")));
    }
}
