package api

import (
	"slices"

	"github.com/pgregent/pgregent/internal/pg/feature"
)

// SubscriptionNames returns the sorted names of the subscriptions.
func SubscriptionNames(subscriptions []feature.Subscription) (names []string) {
	for _, s := range subscriptions {
		names = append(names, s.Name)
	}
	slices.Sort(names)
	return slices.Compact(names)
}
