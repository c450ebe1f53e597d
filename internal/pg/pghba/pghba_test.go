package pghba

import (
	"net/netip"
	"testing"
)

func TestHBAAllows(t *testing.T) {
	local := Login{User: "postgres", Database: "postgres"}
	here := Login{User: "postgres", Database: "postgres", From: netip.MustParseAddr("127.0.0.1")}
	replica := Login{User: "repl", From: netip.MustParseAddr("10.0.0.6")}
	for _, c := range []struct {
		hba  string
		who  Login
		want bool
	}{
		{"", here, false},
		{"local all all trust", here, false}, {"local all all trust", local, true},
		{"host all all 127.0.0.1/32 md5", here, true}, {"host all all 127.0.0.1/32 md5", local, false},
		{"host all all 10.0.0.0/8 md5", here, false}, {"host app app all md5\n#host all all all md5", here, false},
		{"host all postgres all reject\nhost all all all md5", here, false},
		{"hostssl all postgres all reject\nhost all all all md5", here, true}, {"hostssl all all all md5", here, true},
		{`host "all" "app", postgres 127.0.0.1 255.255.255.255 scram-sha-256 # who`, here, true},
		{"host all +admins all md5", here, true}, {"host all all db.example.org md5", here, true},
		{"include more.conf", here, true},
		{"host all all all md5", replica, false}, {"host replication repl 10.0.0.0/24 md5", replica, true},
		{"host replication repl 10.0.0.5/32 md5", replica, false},
		{"host all,replication all samenet md5", replica, true},
	} {
		if got := Allows(c.hba, c.who); got != c.want {
			t.Errorf("%q admits %+v: %v", c.hba, c.who, got)
		}
	}
}
