/* The client program for libpq; see drivers_test.go. */
#include <stdio.h>
#include <unistd.h>

#include <libpq-fe.h>

int
main(void)
{
	PGconn	   *conn = PQconnectdb("");

	setlinebuf(stdout);
	for (;;)
	{
		PGresult   *result;

		if (PQstatus(conn) != CONNECTION_OK)
			PQreset(conn);
		result = PQexec(conn, "INSERT INTO commits DEFAULT VALUES");
		if (PQresultStatus(result) == PGRES_COMMAND_OK)
			puts("committed");
		else
			fputs(PQerrorMessage(conn), stderr);
		PQclear(result);
		usleep(20 * 1000);
	}
}
