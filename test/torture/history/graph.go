package history

// graph is a directed graph whose nodes are numbered from zero.
type graph struct{ successors [][]int }

func newGraph(nodes int) *graph { return &graph{make([][]int, nodes)} }

func (g *graph) addNode() int {
	g.successors = append(g.successors, nil)
	return len(g.successors) - 1
}

func (g *graph) addEdge(from, to int) { g.successors[from] = append(g.successors[from], to) }

// cycles returns the strongly connected components that have more than one node, by Tarjan's algorithm.
func (g *graph) cycles() (components [][]int) {
	const done = -1
	index := make([]int, len(g.successors)) // the node's position on the stack plus one; zero until it is visited
	var stack []int
	var visit func(node int) (lowest int)
	visit = func(node int) (lowest int) {
		stack = append(stack, node)
		own := len(stack)
		index[node], lowest = own, own
		for _, next := range g.successors[node] {
			switch index[next] {
			case 0:
				lowest = min(lowest, visit(next))
			case done:
			default:
				lowest = min(lowest, index[next])
			}
		}
		if lowest == own {
			component := stack[own-1:]
			stack = stack[:own-1]
			for _, member := range component {
				index[member] = done
			}
			if len(component) > 1 {
				components = append(components, append([]int(nil), component...))
			}
		}
		return lowest
	}
	for node := range g.successors {
		if index[node] == 0 {
			visit(node)
		}
	}
	return components
}
