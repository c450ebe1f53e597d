package cmdline_test

import (
	"fmt"
	"log"

	"github.com/pgregent/pgregent/internal/sys/cmdline"
)

func ExampleSplit() {
	words, err := cmdline.Split(`notify --message "role changed"`)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%q\n", words)
	// Output: ["notify" "--message" "role changed"]
}
