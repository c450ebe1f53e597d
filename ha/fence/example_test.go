package fence_test

import (
	"fmt"
	"log"
	"time"

	"github.com/pgregent/pgregent/ha/fence"
)

// A program that embeds a node calls Main first. The node starts the guard by running the program's executable again.
func Example() {
	fence.Main() // does not return in the guard

	if closed, ok := fence.ClosedEpochFromEnv(); ok {
		// The agent was killed, and the guard has stopped the primary. Open the DCS and call ha.ReleaseLease.
		fmt.Println("releasing the lease of epoch", closed.Epoch)
		return
	}
	self, err := fence.Self()
	if err != nil {
		log.Fatal(err)
	}
	options := fence.Options{AwaitAgent: time.Second, Release: self} // for ha.Config.Fence
	fmt.Println("the guard waits", options.AwaitAgent, "for a killed agent")
	// Output: the guard waits 1s for a killed agent
}
