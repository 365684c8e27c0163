/** The forms for `ananta scope` and `ananta flow why`. They display the output of these commands. */
const result = document.querySelector("#result");
const scope = document.querySelector("#scope");

let asked = 0;

/** `ask` posts a form to a path and returns the response. Only the latest request's response is shown. */
export function useForms(ask) {
  for (const id of ["scope", "flow"]) {
    const form = document.getElementById(id);
    form.addEventListener("submit", async (event) => {
      event.preventDefault();
      const question = ++asked;
      const show = (text, state) => {
        if (question !== asked) return;
        result.textContent = text;
        result.dataset.state = state;
      };
      result.hidden = false;
      show("asking …", "");
      try {
        const { text, code } = await ask(`/api/${id}`, Object.fromEntries(new FormData(form)));
        show(text.trimEnd(), code === 0 ? "up" : "down");
      } catch (error) {
        show(error.message, "down");
      }
    });
  }
}

/** Fills in the form for `ananta scope`, and sends it. */
export function runScope(vip, port) {
  scope.elements.vip.value = vip;
  scope.elements.port.value = port;
  scope.elements.from.value = "";
  scope.scrollIntoView({ block: "center" });
  scope.requestSubmit();
  result.focus({ preventScroll: true });
}
