// The client program for HikariCP with pgJDBC; see drivers_test.go.

import com.zaxxer.hikari.HikariDataSource;
import java.sql.Connection;
import java.sql.SQLException;
import java.sql.Statement;

public class Hikari {
    public static void main(String[] args) throws InterruptedException {
        var env = System.getenv();
        var pool = new HikariDataSource();
        pool.setJdbcUrl(String.format("jdbc:postgresql://%s:%s/%s?sslmode=%s&sslrootcert=%s", env.get("PGHOST"),
                env.get("PGPORT"), env.get("PGDATABASE"), env.get("PGSSLMODE"), env.get("PGSSLROOTCERT")));
        pool.setUsername(env.get("PGUSER"));
        pool.setPassword(env.get("PGPASSWORD"));
        while (true) {
            try (Connection connection = pool.getConnection(); Statement statement = connection.createStatement()) {
                statement.executeUpdate("INSERT INTO commits DEFAULT VALUES");
                System.out.println("committed");
            } catch (SQLException e) {
                System.err.println(e);
            }
            Thread.sleep(20);
        }
    }
}
