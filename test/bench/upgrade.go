package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/pgregent/pgregent/test/internal/rig"
)

const predictionError = "error of the predicted outage"

// measureUpgrades runs the repetitions of an upgrade scenario in turn. Each needs a new cluster of the old version.
func measureUpgrades(measure func(ctx context.Context, r *repetition, primary *node) error) func(context.Context,
	*production, productionScenario, []contender) {
	return func(ctx context.Context, p *production, s productionScenario, all []contender) {
		for _, who := range all {
			for i := 0; i < p.repetitionsOf(s, who) && ctx.Err() == nil; i++ {
				c, err := p.startCluster(ctx, who, defaultTimings, p.scale)
				r := p.newRepetition(s, who, i, c)
				if err == nil {
					err = r.runUpgrade(ctx, s, measure)
				}
				p.finish(ctx, r, err)
				if c != nil {
					c.close()
				}
			}
		}
	}
}

func (r *repetition) runUpgrade(ctx context.Context, s productionScenario, measure func(context.Context, *repetition, *node) error) error {
	ctx, cancel := context.WithTimeout(ctx, 5*r.timeout())
	defer cancel()
	if err := r.setReplicationMode(ctx, s); err != nil {
		return err
	}
	primary, err := r.awaitPrimary(ctx)
	if err != nil {
		return err
	}
	if err := measure(ctx, r, primary); err != nil {
		return err
	}
	return r.recordLostCommits(ctx)
}

// measureUpgrade upgrades three members with one request.
func measureUpgrade(ctx context.Context, r *repetition, primary *node) error {
	version, err := exec.CommandContext(ctx, filepath.Join(r.b.upgradeBinDir, "postgres"), "--version").Output()
	if err != nil {
		return err
	}
	var major int
	if _, err := fmt.Sscanf(string(version), "postgres (PostgreSQL) %d", &major); err != nil {
		return fmt.Errorf("parse %q: %w", version, err)
	}
	if err := r.startLoad(ctx); err != nil {
		return err
	}
	var upgrade struct {
		State     string
		Errors    []string
		Predicted time.Duration `json:"predicted_outage_ns"`
	}
	if _, err := r.measureOutage(ctx, func() error {
		code, body, err := primary.Request(ctx, http.MethodPost, "/upgrade", fmt.Sprintf(`{"to":%d,"bin_dir":%q}`, major, r.b.upgradeBinDir))
		if err != nil || code != http.StatusAccepted {
			return errors.Join(err, fmt.Errorf("POST /upgrade: %d %s", code, body))
		}
		for ; upgrade.State != "done" && ctx.Err() == nil; rig.Sleep(ctx, time.Second/2) {
			if _, body, err := primary.Request(ctx, http.MethodGet, "/upgrade", ""); err == nil {
				_ = json.Unmarshal([]byte(body), &upgrade) // the next response may be usable
			}
			if upgrade.State == "failed" {
				return fmt.Errorf("the upgrade failed: %q", upgrade.Errors)
			}
		}
		return ctx.Err()
	}); err != nil {
		return err
	}
	outage := r.values.find(r.scenario, writeOutage).Values[0]
	r.recordDetail("predicted outage", "s", upgrade.Predicted.Seconds())
	r.record(predictionError, "%", 100*math.Abs(upgrade.Predicted.Seconds()-outage)/outage)
	_, err = r.awaitHealthy(ctx, r.timeout())
	return err
}

// measureSingleUpgrade measures pg_upgrade --link, with the stop and the start, on a server without standbys.
func measureSingleUpgrade(ctx context.Context, r *repetition, primary *node) error {
	s := script{r.cluster}
	if err := s.setQuorumCommit(ctx, false); err != nil {
		return err
	}
	if err := forEach(s.otherNodes(primary), func(n *node) error { return s.stopNode(ctx, n) }); err != nil {
		return err
	}
	return r.measureManualUpgrade(ctx, primary, nil)
}

// measureRsyncUpgrade follows the pg_upgrade manual for a primary with standbys. rsync copies locally, to both standbys
// at the same time.
func measureRsyncUpgrade(ctx context.Context, r *repetition, primary *node) error {
	return r.measureManualUpgrade(ctx, primary, r.otherNodes(primary))
}

// measureManualUpgrade upgrades with PostgreSQL's own tools. initdb and a checkpoint precede the outage.
func (r *repetition) measureManualUpgrade(ctx context.Context, primary *node, standbys []*node) error {
	s := script{r.cluster}
	oldBinDir := s.pgBinDir
	s.pgBinDir = r.b.upgradeBinDir
	// rsync needs the old and the new directory in one place, under the same names on every node.
	home := func(n *node) string { return n.DataDir + ".upgrade" }
	oldDir := func(n *node) string { return filepath.Join(home(n), "old") }
	newDir := func(n *node) string { return filepath.Join(home(n), "new") }
	all := append([]*node{primary}, standbys...)
	if err := errors.Join(forEach(all, func(n *node) error { return os.Mkdir(home(n), 0o700) }),
		s.runPGProgram(ctx, "initdb", "-D", newDir(primary), "-U", "postgres", "-A", "trust", "-E", "UTF8", "--data-checksums"),
		r.startLoad(ctx), primary.exec(ctx, "checkpoint")); err != nil {
		return err
	}
	syscall.Sync()
	stop := func(n *node) error {
		if err := s.stopNode(ctx, n); err != nil {
			return err
		}
		return os.Rename(n.DataDir, oldDir(n))
	}
	start := func(n *node) error {
		err := errors.Join(os.Rename(newDir(n), n.DataDir), s.configure(n),
			os.Rename(filepath.Join(oldDir(n), "postgresql.auto.conf"), filepath.Join(n.DataDir, "postgresql.auto.conf")))
		if n != primary {
			err = errors.Join(err, n.markAsStandby(), s.follow(n, primary))
		}
		return errors.Join(err, s.startServer(n))
	}
	_, err := r.measureOutage(ctx, func() error {
		if err := stop(primary); err != nil {
			return err
		}
		if err := forEach(standbys, stop); err != nil {
			return err
		}
		if err := s.runPGProgram(ctx, "pg_upgrade", "--link", "-U", "postgres", "-b", oldBinDir, "-d", oldDir(primary),
			"-D", newDir(primary), "-o", "-c synchronous_standby_names=", "-O", "-c max_connections="+maxConnections); err != nil {
			return err
		}
		if err := forEach(standbys, func(n *node) error {
			return s.runProgram(ctx, "rsync", "--archive", "--delete", "--hard-links", "--size-only", "--no-inc-recursive",
				oldDir(primary), newDir(primary), home(n))
		}); err != nil {
			return err
		}
		return forEach(all, start)
	})
	return err
}
