// Applies the theme that the visitor chose, before the page is drawn.
try {
  if (localStorage.theme) document.documentElement.dataset.theme = localStorage.theme;
} catch {
  // Without storage, the theme follows the system.
}
