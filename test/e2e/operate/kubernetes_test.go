package operate

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/pgregent/pgregent/internal/testing/testserver/kubernetesserver"
	"github.com/pgregent/pgregent/test/internal/rig"
)

// idleTimes are the default timings of both daemons.
const idleTimes = `
    ttl: 30
    loop_wait: 10
    retry_timeout: 10
    failsafe_mode: false`

// TestKubernetes runs a three-member Patroni cluster and a three-member pgregent cluster on the same Kubernetes control
// plane. It compares their idle load on the API server and the objects that they write in each situation.
func TestKubernetes(t *testing.T) {
	rig.PatroniPath(t, "patroni")
	servers := kubernetesserver.Start(t, 2) // one per cluster, to count requests separately; they share etcd
	p := &parity{t: t, used: map[int]bool{}}
	for i, name := range []string{"theirs", "ours"} {
		s := &side{name: name, Cluster: rig.New(t, rig.Options{PGVersion: "15", Nodes: 3, BootstrapDCS: idleTimes,
			ExtraConfig: fastCopy,
			// Autovacuum analyzes the catalogs a minute after the start. Every member would then publish a new WAL
			// position, possibly within the measurement period in one cluster and outside it in the other.
			Parameters: []string{`autovacuum: "off"`},
			StoreType:  "kubernetes", Scope: name, ProxyDCS: true,
			Kubernetes: &rig.Kubernetes{Cluster: servers, Server: i}})}
		if i == 0 {
			p.patroni = s
		} else {
			p.pgregent = s
		}
	}
	for _, d := range p.patroni.Nodes {
		d.UsePatroni()
	}
	p.both(func(s *side) {
		s.Nodes[0].Start()
		rig.Eventually(t, stateTimeout, s.name+": pg1 is the leader", s.Nodes[0].IsPrimary)
		s.Nodes[1].Start()
		s.Nodes[2].Start()
		s.AwaitHealthy(stateTimeout)
	})
	t.Run("cost", func(t *testing.T) { compareCost(t, p, servers) })
	met, ran := map[int]bool{}, 0
	for _, s := range kubernetesSituations() {
		t.Run(s.name, func(t *testing.T) {
			p.t = t
			ran++
			p.both(s.arrange)
			compareObjects(p, s.name, servers, met)
		})
	}
	for i, d := range objectDifferences() {
		if !met[i] && ran == len(kubernetesSituations()) && !t.Failed() {
			t.Errorf("the difference %q did not occur; remove it from the table", d.location)
		}
	}
}

// compareCost compares the requests and network traffic of the idle clusters.
func compareCost(t *testing.T, p *parity, servers *kubernetesserver.Cluster) {
	// The session of the bootstrapping member expires after 30 s. By then PostgreSQL has stopped writing WAL.
	settled, while := 40*time.Second, 20*time.Second
	if full() {
		settled, while = time.Minute, 10*time.Minute
	}
	<-time.After(settled) // excludes the startup from the measurement
	fromPatroni, fromPgregent := costs(t, p.patroni, servers, 0), costs(t, p.pgregent, servers, 1)
	<-time.After(while) // the measurement period
	fromPatroni, fromPgregent = fromPatroni.until(costs(t, p.patroni, servers, 0)), fromPgregent.until(costs(t, p.pgregent, servers, 1))
	for name, c := range map[string]cost{"Patroni": fromPatroni, "pgregent": fromPgregent} {
		t.Logf("%s: %.3f requests and %.0f bytes per second; %v", name, c.requests()/while.Seconds(),
			c.bytes/while.Seconds(), c.kinds)
	}
	t.Logf("pgregent makes %.2f times the requests, and %.2f times the bytes", fromPgregent.requests()/fromPatroni.requests(),
		fromPgregent.bytes/fromPatroni.bytes)
	// One lease renewal may fall on either side of the interval's end. Members also renew their sessions occasionally.
	require.LessOrEqual(t, fromPgregent.requests(), fromPatroni.requests()*1.2+1)
	require.LessOrEqual(t, fromPgregent.bytes, fromPatroni.bytes*1.2+8000)
}

// cost is a cluster's load on its API server.
type cost struct {
	bytes float64
	kinds map[string]float64 // requests by verb and resource; watches count when they end
}

func costs(t *testing.T, s *side, servers *kubernetesserver.Cluster, server int) cost {
	t.Helper()
	c := cost{kinds: map[string]float64{}}
	for _, d := range s.Nodes {
		sent, received := d.DCSProxy.Traffic()
		c.bytes += float64(sent + received)
	}
	text, err := servers.GetText(server, "/metrics")
	require.NoError(t, err)
	line := regexp.MustCompile(
		`(?m)^apiserver_request_total\{.*resource="(endpoints|pods|services)".*verb="(\w+)".*\} (\S+)$`)
	for _, m := range line.FindAllStringSubmatch(text, -1) {
		var n float64
		_, err := fmt.Sscan(m[3], &n)
		require.NoError(t, err)
		c.kinds[m[2]+" "+m[1]] += n
	}
	return c
}

func (c cost) requests() (sum float64) {
	for _, n := range c.kinds {
		sum += n
	}
	return sum
}

// until returns the difference between a later sample and c.
func (c cost) until(then cost) cost {
	for kind, n := range c.kinds {
		then.kinds[kind] -= n
	}
	maps.DeleteFunc(then.kinds, func(_ string, n float64) bool { return n == 0 })
	then.bytes -= c.bytes
	return then
}

// kubernetesSituations returns the situations that both clusters go through, in order.
func kubernetesSituations() []situation {
	settings := func(patch string) func(*side) {
		return func(s *side) { s.must(s.AwaitLeader().Name, http.MethodPatch, "/config", patch) }
	}
	return []situation{
		{name: "bootstrap", arrange: func(*side) {}},
		{name: "config change", arrange: settings(`{"ttl":20,"loop_wait":1,"retry_timeout":5,"postgresql":{"parameters":{"work_mem":"5MB"}}}`)},
		{name: "pause", arrange: settings(`{"pause":true}`)},
		{name: "synchronous", arrange: settings(`{"pause":null,"synchronous_mode":true,"synchronous_node_count":2}`)},
		{name: "scheduled switchover", arrange: func(s *side) {
			s.must(pg1, http.MethodPost, "/switchover", `{"leader":"pg1","candidate":"pg2","scheduled_at":"`+later+`"}`)
		}},
		{name: "switchover", arrange: func(s *side) {
			s.must(pg1, http.MethodDelete, "/switchover", "")
			s.must(pg1, http.MethodPost, "/switchover", `{"leader":"pg1","candidate":"pg2"}`)
			s.AwaitHealthy(stateTimeout)
		}},
		{name: "stopped replica", arrange: func(s *side) { s.node("pg3").Stop() }},
		{name: "failover", arrange: func(s *side) {
			s.node(pg2).KillMachine()
			rig.Eventually(s.T, stateTimeout, s.name+": another member is the leader", func() bool { return s.Leader() != nil })
		}},
		{name: "back", arrange: func(s *side) {
			s.node(pg2).Start()
			s.node("pg3").Start()
			s.AwaitHealthy(stateTimeout)
		}},
	}
}

// compareObjects waits until the clusters' objects differ only intentionally.
func compareObjects(p *parity, situation string, servers *kubernetesserver.Cluster, met map[int]bool) {
	var unexpected []string
	equal := func() bool {
		fromPatroni, fromPgregent := objects(p.patroni, servers), objects(p.pgregent, servers)
		unexpected = nil
		seen := map[int]bool{}
		locations := maps.Clone(fromPatroni)
		maps.Copy(locations, fromPgregent)
		for _, place := range slices.Sorted(maps.Keys(locations)) {
			if fromPatroni[place] == fromPgregent[place] {
				continue
			}
			i := slices.IndexFunc(objectDifferences(), func(d objectDifference) bool {
				return fullMatch(d.location, situation+": "+place) && fullMatch(d.patroni, fromPatroni[place]) && fullMatch(d.pgregent, fromPgregent[place])
			})
			if seen[i] = true; i < 0 {
				unexpected = append(unexpected, fmt.Sprintf("%s: %s\n\tPatroni:  %s\n\tpgregent: %s", situation, place,
					fromPatroni[place], fromPgregent[place]))
			}
		}
		if len(unexpected) == 0 {
			maps.Copy(met, seen)
		}
		return len(unexpected) == 0
	}
	if !rig.Await(15*time.Second, equal) {
		p.t.Errorf("%s", strings.Join(unexpected, "\n"))
	}
}

// objects flattens the labels, annotations and addresses of a cluster's objects to one entry per field.
// Cluster-specific names are normalized; for example, members are named by role.
func objects(s *side, servers *kubernetesserver.Cluster) map[string]string {
	all := map[string]string{}
	names := []string{s.name, "SCOPE"}
	if l := s.Leader(); l != nil {
		names = append(names, l.Name, "LEADER")
	}
	same := strings.NewReplacer(names...)
	for _, kind := range []string{"endpoints", "pods", "services"} {
		var list struct {
			Items []struct {
				Metadata struct {
					Name                string
					Labels, Annotations map[string]string
				}
				Subsets any
			}
		}
		servers.MustRequest(http.MethodGet, "namespaces/"+s.name+"/"+kind, nil, &list)
		for _, o := range list.Items {
			name := same.Replace(kind + " " + o.Metadata.Name)
			all[name] = "there"
			for key, text := range o.Metadata.Labels {
				all[name+" label "+key] = same.Replace(text)
			}
			for key, text := range o.Metadata.Annotations {
				var parsed any = text
				if strings.ContainsAny(text[:min(1, len(text))], "{[") {
					require.NoError(s.T, json.Unmarshal([]byte(text), &parsed))
				}
				flatten(all, name+" "+key, parsed, same)
			}
			flatten(all, name+" subsets", o.Subsets, same)
		}
	}
	return all
}

// flatten adds the fields of a JSON value to all, keyed by path.
func flatten(all map[string]string, path string, v any, same *strings.Replacer) {
	switch v := v.(type) {
	case nil:
	case map[string]any:
		for key, field := range v {
			flatten(all, path+"/"+same.Replace(key), field, same)
		}
	case []any:
		for i, field := range v {
			flatten(all, fmt.Sprintf("%s/%d", path, i), field, same)
		}
	default:
		b, _ := json.Marshal(v) // cannot fail: v was decoded from JSON
		text := regexp.MustCompile(`127\.0\.0\.1:\d+`).ReplaceAllString(same.Replace(string(b)), "HOST")
		text = regexp.MustCompile(`\b10\.0\.0\.\d+`).ReplaceAllString(text, "POD")
		text = regexp.MustCompile(`\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b`).ReplaceAllString(text, "UID")
		text = regexp.MustCompile(`\d{4}-\d\d-\d\dT[\d:.]+[+]00:00`).ReplaceAllString(text, "TIME")
		all[path] = regexp.MustCompile(`\b\d{7,}\b`).ReplaceAllString(text, "NUMBER")
	}
}
