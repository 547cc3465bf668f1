// Runs transactions through pgjdbc and HikariCP for documented.py.
//
// The arguments are the URL and a file of HikariCP properties. Each input line is "ID direct" or
// "ID pool", and starts a transaction in its own thread. The answer is "ID ADDRESS" with the node's
// address, or "ID error MESSAGE".
import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.sql.Statement;

public class DocumentedJdbc {
    static String visit(Connection opened) throws SQLException {
        try (Connection connection = opened; Statement statement = connection.createStatement()) {
            connection.setAutoCommit(false);
            ResultSet row = statement.executeQuery(
                    "INSERT INTO visit DEFAULT VALUES RETURNING host(node)");
            row.next();
            String address = row.getString(1);
            connection.commit();
            return address;
        }
    }

    public static void main(String[] arguments) throws Exception {
        String url = arguments[0];
        HikariConfig config = new HikariConfig(arguments[1]);
        config.setJdbcUrl(url);
        HikariDataSource pool = new HikariDataSource(config);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = input.readLine()) != null;) {
            String[] words = line.split(" ");
            new Thread(() -> {
                String answer;
                try {
                    answer = visit(words[1].equals("pool")
                            ? pool.getConnection() : DriverManager.getConnection(url));
                } catch (SQLException error) {
                    answer = "error " + error.getSQLState() + " " + error.getMessage();
                }
                System.out.println(words[0] + " " + answer.replace('\n', ' '));
            }).start();
        }
        System.exit(0);
    }
}
