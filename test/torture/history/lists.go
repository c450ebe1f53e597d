package history

import (
	"maps"
	"slices"
	"time"
)

// element is a value in a list.
type element struct{ key, value int64 }

// listChecker checks the list workload. It identifies transactions by their index.
type listChecker struct {
	*Result
	txns    []Txn
	final   map[int64][]int64
	writer  map[element]int // the transaction that attempted each append, unless it was aborted
	isFinal map[element]bool
	order   *graph // has an edge from each transaction to those that must follow it
}

func checkLists(r *Result, txns []Txn, final map[int64][]int64) {
	c := &listChecker{Result: r, txns: txns, final: final,
		writer: map[element]int{}, isFinal: map[element]bool{}, order: newGraph(len(txns))}
	for i, t := range txns {
		for _, op := range t.Ops {
			if op.Append != 0 && t.Outcome != Aborted {
				c.writer[element{op.Key, op.Append}] = i
			}
		}
	}
	for _, key := range slices.Sorted(maps.Keys(final)) {
		c.checkFinalList(key)
	}
	var applied []int
	for i := range txns {
		if c.checkWrites(i) {
			applied = append(applied, i)
			c.checkReads(i)
		}
	}
	c.addRealTimeOrder(applied)
	for _, cycle := range c.order.cycles() {
		var members []Txn
		for _, node := range cycle {
			if node < len(txns) {
				members = append(members, txns[node])
			}
		}
		r.report(Cycle, "%d transactions depend on each other, including %v", len(members), members[:min(len(members), 4)])
	}
}

// checkFinalList checks that each value has a writer, and orders the writers.
func (c *listChecker) checkFinalList(key int64) {
	previous := -1
	for _, value := range c.final[key] {
		e := element{key, value}
		writer, ok := c.writer[e]
		if !ok || c.isFinal[e] {
			c.report(PhantomWrite, "list %d has the value %d, which was aborted, repeated or never appended", key, value)
			continue
		}
		c.isFinal[e] = true
		if previous >= 0 {
			c.order.addEdge(previous, writer)
		}
		previous = writer
	}
}

// checkWrites reports whether a transaction of the list workload took effect.
func (c *listChecker) checkWrites(i int) bool {
	t := c.txns[i]
	present, missing := 0, 0
	for _, op := range t.Ops {
		switch {
		case op.Append == 0:
		case c.isFinal[element{op.Key, op.Append}]:
			present++
		default:
			missing++
		}
	}
	switch {
	case missing == 0:
		return present > 0 || t.Outcome == Committed && len(t.Ops) > 0
	case present > 0:
		c.report(PartialWrite, "only %d of %d appends of %v were applied", present, present+missing, t)
	case t.Outcome == Committed:
		c.report(LostWrite, "the lists lack the appends of %v", t)
	}
	return false
}

func (c *listChecker) checkReads(i int) {
	t := c.txns[i]
	ownLast := map[int64]int64{}
	for _, op := range t.Ops {
		if op.Append != 0 {
			ownLast[op.Key] = op.Append
			continue
		}
		final := c.final[op.Key]
		n := commonPrefixLength(op.Read, final)
		own, hasAppended := ownLast[op.Key]
		switch {
		case hasAppended && (len(op.Read) == 0 || op.Read[len(op.Read)-1] != own):
			c.report(InvalidRead, "%v appended %d to list %d, and then read %v", t, own, op.Key, op.Read)
		case n == len(op.Read):
			c.checkPrefixRead(i, op.Key, n)
		default:
			c.report(InvalidRead, "%v read list %d as %v, which is not a prefix of %v", t, op.Key, op.Read, final)
		}
	}
}

// checkPrefixRead orders a transaction that has read the first n values of a list after their writers, and before those of the rest.
func (c *listChecker) checkPrefixRead(i int, key int64, n int) {
	t := c.txns[i]
	for position, value := range c.final[key] {
		writer, ok := c.writer[element{key, value}]
		if !ok || position < n-1 {
			continue
		}
		if position == n-1 {
			c.order.addEdge(writer, i)
			continue
		}
		if position == n {
			c.order.addEdge(i, writer)
		}
		if w := c.txns[writer]; w.Outcome == Committed && w.Completed < t.Invoked {
			c.report(StaleRead, "%v missed the value %d of list %d, which had been committed for %v", t, value, key, t.Invoked-w.Completed)
			return
		}
	}
}

// addRealTimeOrder orders each writing transaction after those that were acknowledged before it began. A chain of nodes, one for each
// acknowledgment, keeps the number of edges linear.
func (c *listChecker) addRealTimeOrder(applied []int) {
	acknowledged := slices.DeleteFunc(slices.Clone(applied), func(i int) bool { return c.txns[i].Outcome != Committed })
	slices.SortFunc(acknowledged, func(a, b int) int { return int(c.txns[a].Completed - c.txns[b].Completed) })
	chain := make([]int, len(acknowledged))
	for n, i := range acknowledged {
		chain[n] = c.order.addNode()
		c.order.addEdge(i, chain[n])
		if n > 0 {
			c.order.addEdge(chain[n-1], chain[n])
		}
	}
	for _, i := range applied {
		earlier, _ := slices.BinarySearchFunc(acknowledged, c.txns[i].Invoked, func(j int, at time.Duration) int {
			return int(c.txns[j].Completed - at)
		})
		if earlier > 0 && c.txns[i].Writes() {
			c.order.addEdge(chain[earlier-1], i)
		}
	}
}

func commonPrefixLength(a, b []int64) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}
