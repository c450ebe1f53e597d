import java.sql.*;

class Insert {
    public static void main(String[] args) throws SQLException {
        Statement s = DriverManager.getConnection("jdbc:postgresql://" + System.getenv("PGHOST") + "/postgres",
                System.getenv("PGUSER"), System.getenv("PGPASSWORD")).createStatement();
        s.setQueryTimeout(1);
        s.execute(args[0]);
    }
}
