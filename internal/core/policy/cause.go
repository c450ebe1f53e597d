package policy

import "fmt"

// Cause is a condition together with its explanation for the operator, such as "its disk is full". The zero value means
// that the condition does not hold. Rules test it with Applies and never depend on its text.
type Cause string

// noCause means that the condition does not hold.
const noCause Cause = ""

// Applies reports whether the condition holds.
func (c Cause) Applies() bool { return c != noCause }

// String returns the explanation, which is empty if the condition does not hold.
func (c Cause) String() string { return string(c) }

func causef(format string, args ...any) Cause { return Cause(fmt.Sprintf(format, args...)) }
