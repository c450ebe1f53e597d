package postgres

// Warmth measures how well a standby's cache is prepared for a promotion. HotPages is the number of pages in the
// primary's shared buffers, and ResidentPages is how many of those are also in the standby's.
type Warmth struct {
	HotPages      int64 `json:"hot_pages"`
	ResidentPages int64 `json:"resident_pages"` // at most HotPages
}

// Ratio returns the resident fraction of the hot pages, from 0 to 1.
func (w Warmth) Ratio() float64 { return float64(w.ResidentPages) / float64(max(w.HotPages, 1)) }
