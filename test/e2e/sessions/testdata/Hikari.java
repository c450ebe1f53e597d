// The client program for HikariCP with pgJDBC; see drivers_test.go.

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.ThreadLocalRandom;

public class Hikari {
    static final HikariDataSource pool = new HikariDataSource();

    public static void main(String[] args) {
        var env = System.getenv();
        String url = "jdbc:postgresql://" + env.get("PGHOST") + ":" + env.get("PGPORT") + "/" + env.get("PGDATABASE");
        pool.setJdbcUrl(env.containsKey("PGSSLMODE") ? url + "?sslmode=" + env.get("PGSSLMODE") : url);
        pool.setUsername(env.get("PGUSER"));
        pool.setPassword(env.get("PGPASSWORD"));
        for (int i = 0; i < 4; i++) {
            int client = i;
            new Thread(() -> run(Integer.parseInt(args[0]), client)).start();
        }
    }

    static List<Integer> query(Connection connection, String sql, int... parameters) throws SQLException {
        try (PreparedStatement statement = connection.prepareStatement(sql)) {
            for (int i = 0; i < parameters.length; i++) {
                statement.setInt(i + 1, parameters[i]);
            }
            var values = new ArrayList<Integer>();
            ResultSet rows = statement.executeQuery();
            while (rows.next()) {
                for (int i = 1; i <= rows.getMetaData().getColumnCount(); i++) {
                    values.add(rows.getInt(i));
                }
            }
            return values;
        }
    }

    static void run(int program, int client) {
        for (int n = 1; ; n++) {
            try {
                Thread.sleep(client == 0 || n <= 6 ? 10 : ThreadLocalRandom.current().nextInt(1500));
            } catch (InterruptedException e) {
                return;
            }
            long began = System.currentTimeMillis();
            boolean committed = false;
            String result;
            try (Connection connection = pool.getConnection()) {
                connection.setAutoCommit(false);
                int id = query(connection, "INSERT INTO commits (program, client, n) VALUES (?, ?, ?) RETURNING id", program, client, n).get(0);
                query(connection, "SELECT 1 FROM pg_sleep(0.2)");
                connection.commit();
                committed = true;
                connection.setAutoCommit(true);
                int key = n % 100;
                List<Integer> got = query(connection, "SELECT program, client, n FROM commits WHERE id = ?", id);
                got.addAll(query(connection, "SELECT code FROM authors WHERE id = ?", key));
                got.addAll(query(connection, "SELECT code FROM books WHERE id = ?", key));
                var want = List.of(program, client, n, 1000 + key, 2000 + key);
                result = got.equals(want) ? "ok" : "wrong answer: " + got + " instead of " + want;
            } catch (SQLException | RuntimeException e) {
                result = "error: " + e.toString().replace('\n', ' ');
            }
            System.out.println(client + " " + n + " " + began + " " + System.currentTimeMillis() + " " + committed + " " + result);
        }
    }
}
