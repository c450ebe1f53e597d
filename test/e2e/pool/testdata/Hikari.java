// The client program for HikariCP with pgJDBC; see drivers_test.go.

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.concurrent.ThreadLocalRandom;

public class Hikari {
    static final int CLIENTS = 20;

    public static void main(String[] args) {
        var pool = new HikariDataSource();
        pool.setJdbcUrl(args[1]);
        pool.setUsername(System.getenv("PGUSER"));
        pool.setPassword(System.getenv("PGPASSWORD"));
        pool.setMaximumPoolSize(CLIENTS);
        for (int i = 0; i < CLIENTS; i++) {
            int client = i;
            new Thread(() -> run(pool, Integer.parseInt(args[0]), client)).start();
        }
    }

    static void run(HikariDataSource pool, int program, int client) {
        for (int n = 1; ; n++) {
            try {
                Thread.sleep(n <= 6 ? 0 : ThreadLocalRandom.current().nextInt(1500));
            } catch (InterruptedException e) {
                return;
            }
            long began = System.currentTimeMillis();
            long opened = 0;
            String result = "committed";
            try (Connection connection = pool.getConnection()) {
                connection.setAutoCommit(false);
                try (PreparedStatement insert = connection.prepareStatement("INSERT INTO commits VALUES (?, ?, ?)")) {
                    insert.setInt(1, program);
                    insert.setInt(2, client);
                    insert.setInt(3, n);
                    insert.execute();
                }
                opened = System.currentTimeMillis();
                try (PreparedStatement sleep = connection.prepareStatement("SELECT pg_sleep(?)")) {
                    sleep.setDouble(1, 0.05);
                    sleep.execute();
                }
                connection.commit();
            } catch (SQLException e) {
                result = e.toString().replace('\n', ' ');
            }
            System.out.println(client + " " + n + " " + began + " " + opened + " " + System.currentTimeMillis() + " " + result);
        }
    }
}
