package simcluster

import (
	"maps"
	"slices"
)

// Exemption names a situation in which the protocol does not promise an invariant. docs/internals/simulation.md lists each one
// with its reason and how often it applied, and a test compares that list with this one.
//
// An exemption describes the protocol, never the current code. If the code violates an invariant that it could keep,
// fix the code instead.
type Exemption string

const (
	exemptUnfenceable           Exemption = "unfenceable"
	exemptPause                 Exemption = "pause"
	exemptRevoked               Exemption = "revoked"
	exemptLeaderKeyRemoved      Exemption = "leader-key-removed"
	exemptRecordOverwritten     Exemption = "record-overwritten"
	exemptForcedFailover        Exemption = "forced-failover"
	exemptSynchronousModeOff    Exemption = "synchronous-mode-off"
	exemptStandbyCluster        Exemption = "standby-cluster"
	exemptUpgradeReverted       Exemption = "upgrade-reverted"
	exemptRestoredInPlace       Exemption = "restored-in-place"
	exemptLastCopyDestroyed     Exemption = "last-copy-destroyed"
	exemptPromotionErased       Exemption = "promotion-erased"
	exemptRolledBack            Exemption = "rolled-back"
	exemptLastLeaderUnavailable Exemption = "last-leader-unavailable"
	exemptReleaseOutdated       Exemption = "release-outdated"
	exemptPrimaryNotHealthy     Exemption = "primary-not-healthy"
	exemptPatroniUnfenced       Exemption = "patroni-unfenced"
	exemptPatroniMixedWAL       Exemption = "patroni-mixed-wal"
	exemptPatroniTarget         Exemption = "patroni-target"
	exemptPatroniStuck          Exemption = "patroni-stuck"
)

// Exemptions returns the names of all exemptions.
func Exemptions() []Exemption {
	return []Exemption{
		exemptUnfenceable, exemptPause, exemptRevoked, exemptLeaderKeyRemoved, exemptRecordOverwritten,
		exemptForcedFailover, exemptSynchronousModeOff, exemptStandbyCluster,
		exemptUpgradeReverted, exemptRestoredInPlace, exemptLastCopyDestroyed, exemptPromotionErased, exemptRolledBack,
		exemptLastLeaderUnavailable, exemptReleaseOutdated, exemptPrimaryNotHealthy, exemptPatroniUnfenced,
		exemptPatroniMixedWAL, exemptPatroniTarget, exemptPatroniStuck,
	}
}

// recordExemptionIf returns applies, and records the exemption if it is true. Call it as late as possible, where a
// violation would otherwise be reported or a guarantee is given up, so that the record shows which exemptions matter.
func (w *World) recordExemptionIf(e Exemption, applies bool) bool {
	if applies {
		w.appliedExemptions[e] = true
	}
	return applies
}

// AppliedExemptions returns the exemptions that have applied so far, sorted by name.
func (w *World) AppliedExemptions() []Exemption { return slices.Sorted(maps.Keys(w.appliedExemptions)) }
