//! The log never fills a volume.
