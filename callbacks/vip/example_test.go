package vip_test

import (
	"fmt"
	"log"

	"github.com/pgregent/pgregent/callbacks/vip"
)

// Add the result of New to ha.Config.Callbacks. The node passes the address to its guard, which removes it if the agent
// dies.
func Example() {
	address, err := vip.New(vip.Options{Address: "10.0.0.5/24", Interface: "eth0"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(address.Options().Addresses)
	// Output: [10.0.0.5]
}
