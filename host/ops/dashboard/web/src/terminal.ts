// The terminal emulator, which is loaded on demand.
import { FitAddon } from "@xterm/addon-fit";
import { Terminal } from "@xterm/xterm";

function open(parent: HTMLElement, screenReaderMode: boolean) {
  const { fontFamily } = getComputedStyle(parent);
  const theme = { background: "#0d141b", foreground: "#dde5ec" };
  const terminal = new Terminal({
    screenReaderMode,
    fontFamily,
    fontSize: 13,
    scrollback: 5000,
    minimumContrastRatio: 4.5,
    theme,
  });
  const fit = new FitAddon();
  const observer = new ResizeObserver(() => fit.fit());
  terminal.loadAddon(fit);
  terminal.loadAddon({ activate: () => observer.observe(parent), dispose: () => observer.disconnect() });
  terminal.attachCustomKeyEventHandler((event) => !(event.key === "Tab" && event.shiftKey));
  terminal.open(parent);
  fit.fit();
  return terminal;
}

export type Screen = typeof open;
Object.assign(window, { "orlop-terminal": open });
