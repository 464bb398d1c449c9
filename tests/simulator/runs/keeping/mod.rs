//! Runs that check their values or keep them: the analysis, the startup check, adoption and admission policies.
