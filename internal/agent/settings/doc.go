// Package settings merges the dynamic configuration in the DCS with a member's local settings.
//
// [Config] holds the result, and keeps the last valid value of a setting that becomes invalid.
package settings
