// Command fleet prepares a machine for maintenance. It checks several clusters, and moves each leader that runs on the
// machine to another one. A cluster is given by the URL of a member, or by a member's configuration file:
//
//	API_PASSWORD=... fleet 10.0.0.1 https://10.0.0.2:8008 /etc/pgregent/billing.yml
//
// The machine is the host in the members' postgresql.connect_address. The exit status is 1 if a leader may remain on it.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"strings"

	"github.com/pgregent/pgregent/ha/admin"
	"github.com/pgregent/pgregent/ha/health"
)

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: fleet MACHINE {URL|FILE}...")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	var errs []error
	for _, cluster := range os.Args[2:] {
		if err := drain(ctx, cluster, os.Args[1]); err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", cluster, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		log.Fatal(err)
	}
}

func connect(cluster string) (*admin.Client, error) {
	if strings.Contains(cluster, "://") {
		return admin.New(admin.Config{Members: []string{cluster}, Username: "admin", Password: os.Getenv("API_PASSWORD")})
	}
	config, err := admin.LoadConfig(cluster, admin.LoadOptions{Environ: []string{}}) // PATRONI_SCOPE must not apply to all.
	if err != nil {
		return nil, err
	}
	return admin.New(config)
}

// drain checks a cluster and, if its leader is on the machine, switches over to a member on another one.
func drain(ctx context.Context, cluster, machine string) error {
	client, err := connect(cluster)
	if err != nil {
		return err
	}
	defer func() { _ = client.Close() }()
	result, err := client.Check(ctx, admin.CheckOptions{})
	if err != nil {
		return err
	}
	fmt.Printf("%s: %s\n", result.Verdict, result.Summary())
	if result.Verdict != health.SeverityOK && result.Verdict != health.SeverityWarning {
		return fmt.Errorf("the cluster needs repair first:\n%s", result.Text())
	}
	status, err := client.Status(ctx)
	if err != nil {
		return err
	}
	if leader, ok := status.Member(status.Leader); !ok {
		return errors.New("the cluster has lost its leader")
	} else if leader.Host != machine {
		fmt.Printf("%s: the leader is not on %s\n", status.Cluster, machine)
		return nil
	}
	errs := []error{errors.New("no member on another machine can become the leader")}
	for _, m := range status.Members {
		if m.Host == machine {
			continue
		}
		// Naming the leader rejects the request if there has been a failover since the status was read.
		change, err := client.Switchover(ctx, admin.SwitchoverOptions{Leader: status.Leader, Candidate: m.Name})
		switch {
		case errors.Is(err, admin.ErrRejected): // Nothing was changed, so it is safe to try the next member.
			errs = append(errs, err)
		case err != nil:
			return err
		default:
			fmt.Printf("%s: moved the leader from %s to %s\n", status.Cluster, status.Leader, change.Leader)
			return nil
		}
	}
	return errors.Join(errs...)
}
